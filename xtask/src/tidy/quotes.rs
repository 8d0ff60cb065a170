//! What documents quote is what the program says.

use super::{Report, Rule, Tree};

/// The page that explains messages: each row of its tables begins with one, where `…` stands for
/// what varies.
const PAGE: &str = "docs/operating/troubleshooting.md";

/// Every message that is explained can be found in a source.
#[derive(Debug)]
pub struct Quotes;

impl Rule for Quotes {
    fn name(&self) -> &'static str {
        "quotes"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        let Some(page) = tree.file(PAGE) else { return };
        let said: Vec<String> = tree.sources("crates").map(|(file, _)| whole(&file.text)).collect();
        let messages = page.text.lines().enumerate().filter_map(|(at, line)| {
            let (message, _) = line.strip_prefix("| `")?.split_once('`')?;
            Some((at + 1, message))
        });
        for (line, message) in messages {
            let parts: Vec<&str> = message.split('…').map(str::trim).collect();
            if !said.iter().any(|text| parts.iter().all(|part| text.contains(part))) {
                let found = format!("nothing says {message:?}");
                report.add(PAGE, line, found, "quote the message as the source has it");
            }
        }
    }
}

/// The text of a source with the strings in one piece that are broken over lines there.
fn whole(text: &str) -> String {
    let mut lines = text.split("\\\n");
    let first = lines.next().unwrap_or_default().to_owned();
    lines.fold(first, |text, line| text + line.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn a_message_that_nothing_says_is_reported() {
        let source = "//! A.\nfn a() { say(\"{port} is held \\\n        by {who}\"); }\n";
        let page = "| message | do |\n| `… is held by …` | wait |\n| `… is gone` | cry |\n";
        let files = [("crates/a/src/b.rs", source), (PAGE, page)];
        assert_eq!(violations_of(&Quotes, &files), [format!("{PAGE}:3")]);
    }
}

//! One binding per `let`.

use super::{Report, Rule, Tree};

/// No `let` builds a tuple only to take it apart, as `let (a, b) = (x, y);` does.
#[derive(Debug)]
pub struct PackedBindings;

impl Rule for PackedBindings {
    fn name(&self) -> &'static str {
        "packed-bindings"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        for (file, source) in tree.sources("") {
            let starts = source.code().filter(|(_, code)| code.trim_start().starts_with("let ("));
            for (line, _) in starts {
                let lines = source.code().skip(line - 1).map(|(_, code)| code);
                if outline(lines).is_some_and(|outline| outline.ends_with("=(,)")) {
                    let found = "a tuple is built only to be taken apart";
                    report.add(&file.path, line, found, "write one `let` for each binding");
                }
            }
        }
    }
}

/// The statement that these lines begin with, without blanks. Of the contents of brackets only one
/// comma is left, if they are a list.
fn outline<'a>(lines: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut outline = String::new();
    let mut depth = 0_usize;
    for character in lines.flat_map(str::chars).filter(|character| !character.is_whitespace()) {
        if matches!(character, ')' | ']' | '}') {
            depth = depth.checked_sub(1)?;
        }
        match (depth, character) {
            (0, ';') => return Some(outline),
            (0, _) => outline.push(character),
            (1, ',') if !outline.ends_with(',') => outline.push(','),
            _ => {}
        }
        if matches!(character, '(' | '[' | '{') {
            depth += 1;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn packed_bindings_are_reported() {
        let text = "let (a, b) = (1, \"2\");\nlet (c, d): (u8, u8) =\n    (f(1, 2), { g(); 3 });\n";
        let found = violations_of(&PackedBindings, &[("a.rs", text)]);
        assert_eq!(found, ["a.rs:1", "a.rs:2"]);
    }

    #[test]
    fn destructuring_a_value_is_allowed() {
        let text = "let (a, b) = pair(1, 2);\nlet (c, d) = (x, y).into();\nlet pair = (1, 2);\n\
                    let (Some(e), Some(f)) = (x, y) else { return };\n// let (g, h) = (1, 2);\n";
        assert!(violations_of(&PackedBindings, &[("a.rs", text)]).is_empty());
    }
}

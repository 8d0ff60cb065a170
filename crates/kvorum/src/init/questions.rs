//! Prompts, answered by a flag, interactively or by default.

use std::fmt::Display;
use std::io::{BufRead, Read, Write};
use std::str::FromStr;

use anyhow::Context;

use crate::exit::WrongUsage;

/// The longest answer, with its newline.
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// Prompts on standard error, so that standard output holds only results.
pub struct Questions<I, O> {
    input: I,
    output: O,
    /// Nobody is asked.
    silent: bool,
}

impl<I: BufRead, O: Write> Questions<I, O> {
    /// Reads answers from `input` and writes questions to `output`.
    pub const fn new(input: I, output: O, silent: bool) -> Questions<I, O> {
        Questions { input, output, silent }
    }

    /// The answer to a question: that of a flag if there is one, else what is typed, where nothing
    /// means the default. An answer that makes no sense is asked for again.
    ///
    /// # Errors
    /// [`WrongUsage`] if the flag makes no sense, or nobody answers.
    pub fn answer<T: FromStr + Display>(
        &mut self,
        question: &str,
        flag: Option<T>,
        default: T,
        check: impl Fn(&T) -> Result<(), String>,
    ) -> anyhow::Result<T> {
        if let Some(answer) = flag {
            return check(&answer).map(|()| answer).map_err(|why| WrongUsage(why).into());
        }
        if self.silent {
            return Ok(default);
        }
        loop {
            write!(self.output, "{question} [{default}] ").context("cannot ask")?;
            self.output.flush().context("cannot ask")?;
            let mut line = String::new();
            let mut input = Read::take(&mut self.input, MAX_ANSWER_BYTES as u64 + 1);
            if input.read_line(&mut line).context("cannot read the answer")? == 0 {
                let said = "no input: pass the answers as flags, or --yes to accept the defaults";
                return Err(WrongUsage(said.to_owned()).into());
            }
            if line.len() > MAX_ANSWER_BYTES {
                let said = format!("the answer exceeds the limit of {MAX_ANSWER_BYTES} bytes");
                return Err(WrongUsage(said).into());
            }
            let typed = line.trim();
            if typed.is_empty() {
                return Ok(default);
            }
            let answer = typed.parse().map_err(|_| format!("invalid answer {typed:?}"));
            match answer.and_then(|answer| check(&answer).map(|()| answer)) {
                Ok(answer) => return Ok(answer),
                Err(why) => writeln!(self.output, "{why}").context("cannot ask")?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn few(number: &u32) -> Result<(), String> {
        if *number < 8 { Ok(()) } else { Err(format!("{number} are too many")) }
    }

    fn ask(typed: &str, flag: Option<u32>, silent: bool) -> (anyhow::Result<u32>, String) {
        let mut said = Vec::new();
        let answer =
            Questions::new(typed.as_bytes(), &mut said, silent).answer("How many?", flag, 3, few);
        (answer, String::from_utf8(said).unwrap())
    }

    #[test]
    fn reprompts_until_answer_is_valid() {
        let (answer, said) = ask("many\n9\n 5 \n", None, false);
        assert_eq!(answer.unwrap(), 5);
        let asked = "How many? [3] ";
        let complaints = ["invalid answer \"many\"\n", "9 are too many\n", ""];
        assert_eq!(said, complaints.map(|complaint| format!("{asked}{complaint}")).concat());
    }

    #[test]
    fn empty_line_or_noninteractive_defaults_but_eof_fails() {
        assert_eq!(ask("\n", None, false).0.unwrap(), 3);
        let (answer, said) = ask("", None, true);
        assert_eq!((answer.unwrap(), said.as_str()), (3, ""));
        assert!(ask("", None, false).0.unwrap_err().is::<WrongUsage>());
    }

    #[test]
    fn a_flag_answers_and_is_checked() {
        let (answer, said) = ask("", Some(2), false);
        assert_eq!((answer.unwrap(), said.as_str()), (2, ""));
        assert_eq!(ask("", Some(9), true).0.unwrap_err().to_string(), "9 are too many");
    }
}

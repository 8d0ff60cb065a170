//! What the tests of the interpreter have in common.

mod environment;
mod isolation;
mod limits;
mod properties;

use bytes::Bytes;
use kvorum_core::Frame;

use crate::{Aborted, Host, Interpreter, Overdue, Script, sha1};

/// Knows PING, ECHO and GET of a missing key; COUNT counts its arguments, STOP aborts the script,
/// and FRAME returns `frame`.
#[derive(Default)]
struct Database {
    frame: Option<Frame>,
    calls: usize,
}

impl Host for Database {
    fn call(&mut self, args: Vec<Bytes>) -> Option<Frame> {
        self.calls += 1;
        Some(match &*args[0] {
            b"ping" => Frame::simple("PONG"),
            b"echo" => Frame::Bulk(args[1].clone()),
            b"get" => Frame::Null,
            b"count" => Frame::count(args.len() - 1),
            b"frame" => self.frame.clone()?,
            b"stop" => return None,
            _ => Frame::Error("ERR Unknown Redis command called from script".into()),
        })
    }

    fn may_call(&mut self, args: Vec<Bytes>) -> Option<bool> {
        (args[0] == "ping").then_some(true)
    }
}

#[derive(Default)]
struct Session {
    interpreter: Interpreter,
    database: Database,
}

impl Session {
    fn run(
        &mut self,
        source: &str,
        args: &[Bytes],
        overdue: Option<Overdue>,
    ) -> Result<Frame, Aborted> {
        let source = source.as_bytes();
        let sha = sha1(source);
        let script = Script {
            sha: sha.as_bytes(),
            source,
            keys: &["key".into()],
            args,
            entry: crate::EntryPoint::Script,
        };
        self.interpreter.run(script, &mut self.database, overdue)
    }

    /// The outcome of a script as text.
    fn eval(&mut self, source: &str) -> String {
        match self.run(source, &["arg".into()], None) {
            Ok(frame) => show(&frame).replace(&sha1(source.as_bytes()), "SHA"),
            Err(aborted) => format!("{aborted:?}"),
        }
    }
}

fn show(frame: &Frame) -> String {
    let text = |mark: &str, text: &[u8]| format!("{mark}{}", String::from_utf8_lossy(text));
    let list = |mark: &str, items: Vec<&Frame>| {
        format!("{mark}[{}]", items.into_iter().map(show).collect::<Vec<_>>().join(", "))
    };
    match frame {
        Frame::Null => "nil".to_owned(),
        Frame::Simple(status) => text("+", status),
        Frame::Error(error) => text("-", error),
        Frame::Integer(number) => number.to_string(),
        Frame::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Frame::Double(digits) => text(",", digits),
        Frame::BigNumber(digits) => text("(", digits),
        Frame::Verbatim(bytes) => format!("=\"{}\"", bytes.escape_ascii()),
        Frame::Boolean(flag) => if *flag { "#t" } else { "#f" }.to_owned(),
        Frame::Array(items) => list("", items.iter().collect()),
        Frame::Set(items) => list("~", items.iter().collect()),
        Frame::Map(pairs) => list("%", pairs.iter().flat_map(|(a, b)| [a, b]).collect()),
        other => panic!("a script returned {other:?}"),
    }
}

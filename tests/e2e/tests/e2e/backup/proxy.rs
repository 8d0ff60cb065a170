//! An HTTP proxy on loopback that injects faults between a command and MinIO.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// What the proxy does with a request.
#[derive(Clone, Copy)]
pub enum Action {
    Forward,
    /// Responds with this status and S3 error code.
    Refuse(u16, &'static str),
    /// Closes the connection without a response.
    Disconnect,
}

/// Takes the request line and the headers. It may block, which delays only that request.
type Rule = Arc<dyn Fn(&str) -> Action + Send + Sync>;

pub struct Proxy {
    pub port: u16,
    rule: Arc<Mutex<Rule>>,
    stopped: Arc<AtomicBool>,
}

impl Proxy {
    /// Forwards everything to a port on loopback.
    pub fn start(upstream: u16) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let forward: Rule = Arc::new(|_| Action::Forward);
        let proxy = Proxy {
            port: listener.local_addr().unwrap().port(),
            rule: Arc::new(Mutex::new(forward)),
            stopped: Arc::default(),
        };
        let rule = Arc::clone(&proxy.rule);
        let stopped = Arc::clone(&proxy.stopped);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                let rule = Arc::clone(&rule.lock().unwrap());
                thread::spawn(move || serve(&client, upstream, &rule));
            }
        });
        proxy
    }

    pub fn set(&self, rule: impl Fn(&str) -> Action + Send + Sync + 'static) {
        *self.rule.lock().unwrap() = Arc::new(rule);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

/// One request per connection. The `Host` header stays, since the signature covers it.
fn serve(mut client: &TcpStream, upstream: u16, rule: &Rule) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    for line in reader.by_ref().lines() {
        match line?.as_str() {
            "" => break,
            line => head.extend([line, "\r\n"]),
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    match rule(&head) {
        Action::Forward => {
            let mut server = TcpStream::connect(("127.0.0.1", upstream))?;
            server.write_all(&[head.as_bytes(), b"connection: close\r\n\r\n", &body].concat())?;
            io::copy(&mut server, &mut client)?;
        }
        Action::Refuse(status, code) => {
            let body = format!("<Error><Code>{code}</Code><Message>injected</Message></Error>");
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            client.write_all(
                format!("HTTP/1.1 {status} Error\r\n{headers}\r\n\r\n{body}").as_bytes(),
            )?;
        }
        Action::Disconnect => {}
    }
    client.shutdown(Shutdown::Both)
}

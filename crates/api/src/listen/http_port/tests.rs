//! HTTP/2 clients that abort or stall, written frame by frame.

use std::sync::Arc;

use kvorum_auth::Authenticator;
use kvorum_core::Op;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;

use super::*;
use crate::backend::memory::Memory;
use crate::data::Data;
use crate::grpc::Grpc;
use crate::telemetry::Metrics;
use crate::watch::Watches;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

struct Client(TcpStream);

impl Client {
    async fn connect(memory: &Arc<Memory>) -> Client {
        let data = Data::new(Arc::clone(memory) as Arc<_>, "default");
        let users = Authenticator::open();
        let watches = Watches::new(data.clone(), users.clone());
        let grpc = Grpc::new(&data, &users, Routes::default(), watches.clone()).unwrap().services();
        let http = Http::new(data, users, Metrics::of_process().unwrap(), watches, |api| api);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = Client(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        tokio::spawn(serve_http(
            Incoming::new("http", listener, 1, b""),
            http,
            grpc,
            Box::pin(std::future::pending()),
        ));
        client.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.send(SETTINGS, 0, 0, &[]).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let header = [0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, stream];
        self.0.write_all(&[&header, payload].concat()).await.unwrap();
    }

    async fn put(&mut self, stream: u8, flags: u8, value: &str) {
        // HPACK: literal method and path, scheme http.
        let headers = b"\x02\x03PUT\x86\x04\x1c/v1/keyspaces/default/keys/k";
        self.send(HEADERS, END_HEADERS, stream, headers).await;
        self.send(DATA, flags, stream, value.as_bytes()).await;
    }

    /// The payload of the next frame of a kind.
    async fn next(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let mut header = [0; 9];
            self.0.read_exact(&mut header).await.unwrap();
            let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
            self.0.read_exact(&mut payload).await.unwrap();
            if header[3] == kind {
                return payload;
            }
        }
    }
}

#[tokio::test]
async fn an_aborted_upload_stores_nothing() {
    let memory = Memory::new();
    let mut client = Client::connect(&memory).await;
    let no_error = 0_u32;
    let cancel = 8_u32;
    for (stream, code) in [(1, no_error), (3, cancel)] {
        client.put(stream, 0, "half").await;
        client.send(PING, 0, 0, &[0; 8]).await;
        client.next(PING).await;
        client.send(RST_STREAM, 0, stream, &code.to_be_bytes()).await;
    }
    client.put(5, END_STREAM, "whole").await;
    client.next(DATA).await;
    let seen: Vec<Op> = memory.seen().into_iter().map(|request| request.op).collect();
    assert!(matches!(&seen[..], [Op::Put { value, .. }] if value == "whole"), "{seen:?}");
}

#[tokio::test]
async fn idle_connection_gets_goaway_then_closes() {
    let mut client = Client::connect(&Memory::new()).await;
    client.put(1, END_STREAM, "v").await;
    client.next(DATA).await;
    tokio::time::pause();
    // The highest stream id marks a graceful shutdown; a keepalive timeout would name stream 1.
    assert_eq!(client.next(GOAWAY).await, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
    client.0.read_to_end(&mut Vec::new()).await.unwrap();
}

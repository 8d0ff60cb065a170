//! One RESP2 connection, to Redis or to kvorum, and the shapes of its replies.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_client::ClientTls;
use redis::aio::MultiplexedConnection;
use redis::{Arg, AsyncConnectionConfig, Cmd, RedisConnectionInfo, Value};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_util::io::InspectReader;

use crate::error::{Error, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A pipeline gets one second more for each so many bytes that it sends.
const BYTES_PER_SECOND: usize = 1 << 20;

/// Something that answers Redis commands.
pub(crate) trait Server {
    /// Sends a pipeline, and returns one reply per command.
    async fn pipeline(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>>;

    /// [`Server::pipeline`] for a fixed number of commands.
    async fn call<const N: usize>(&mut self, commands: [Cmd; N]) -> Result<[Reply; N]> {
        self.pipeline(&commands).await?.try_into().map_err(|_| unexpected("a reply per command"))
    }
}

impl<S: Server> Server for &mut S {
    async fn pipeline(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>> {
        S::pipeline(self, commands).await
    }
}

/// A command from its words.
pub(crate) fn command(words: &[&[u8]]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(*word);
    }
    command
}

/// A connection that is not reopened.
pub(crate) struct Link {
    address: String,
    connection: MultiplexedConnection,
    timeout: Duration,
    /// Signals that bytes have arrived.
    progress: Arc<Notify>,
}

/// A byte stream to a server.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(crate) async fn dial(address: &str, tls: Option<&ClientTls>) -> Result<Box<dyn Transport>> {
    let connect = async {
        if let Some(tls) = tls {
            return Ok(Box::new(tls.connect(address, CONNECT_TIMEOUT).await?) as Box<dyn Transport>);
        }
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok::<_, std::io::Error>(Box::new(stream))
    };
    connect.await.map_err(|error| cannot_connect(address, &error))
}

fn cannot_connect(address: &str, error: &dyn std::error::Error) -> Error {
    Error::Unreachable(format!("cannot connect to {address}: {error}"))
}

impl Link {
    /// Begins to speak RESP. A pipeline fails if the server is silent for `timeout`.
    pub(crate) async fn open(
        address: &str,
        transport: Box<dyn Transport>,
        timeout: Duration,
    ) -> Result<Link> {
        let progress = Arc::new(Notify::new());
        let connection = start(transport, Arc::clone(&progress)).await;
        let connection = connection.map_err(|error| cannot_connect(address, &error))?;
        Ok(Link { address: address.to_owned(), connection, timeout, progress })
    }

    /// Logs in. The error never contains the password, even if the server echoes it.
    pub(crate) async fn log_in(&mut self, user: Option<&str>, password: &str) -> Result<()> {
        let mut auth = command(&[b"AUTH"]);
        auth.arg(user).arg(password);
        let [reply] = self.call([auth]).await?;
        let why = match reply.error() {
            None => return Ok(()),
            Some(error) if error.is_transient() => return Err(error),
            Some(error) => error.to_string(),
        };
        let why = if why.contains("unknown command") { "it has no AUTH command" } else { &why };
        let why = if password.is_empty() { why.to_owned() } else { why.replace(password, "***") };
        Err(Error::Failed(format!("cannot log in to {}: {why}", self.address)))
    }
}

async fn start(
    stream: Box<dyn Transport>,
    progress: Arc<Notify>,
) -> redis::RedisResult<MultiplexedConnection> {
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let stream = InspectReader::new(stream, move |_: &[u8]| progress.notify_one());
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&info, stream, config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

impl Server for Link {
    async fn pipeline(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let mut pipeline = redis::Pipeline::with_capacity(commands.len());
        for command in commands {
            pipeline.add_command(command.clone());
        }
        let arguments = commands.iter().flat_map(Cmd::args_iter);
        let bytes: usize =
            arguments.map(|one| if let Arg::Simple(one) = one { one.len() } else { 0 }).sum();
        let timeout = self.timeout + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64);
        let silence = async {
            while tokio::time::timeout(timeout, self.progress.notified()).await.is_ok() {}
        };
        let replies = tokio::select! {
            biased;
            replies = self.connection.send_packed_commands(&pipeline, 0, commands.len()) => replies,
            () = silence => Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()),
        };
        match replies {
            Ok(replies) => Ok(replies.into_iter().map(Reply).collect()),
            Err(error) => Err(Error::Unreachable(format!(
                "the connection to {} failed: {error}",
                self.address
            ))),
        }
    }
}

/// A reply. Its conversions fail with the server's error, if it is one.
#[derive(Debug, Default)]
pub(crate) struct Reply(Value);

impl Reply {
    /// The error that it is, or the first that it contains, as the reply of `EXEC` may.
    pub(crate) fn error(&self) -> Option<Error> {
        let error = |value: &Value| match value {
            Value::ServerError(error) => Some(Error::Reply {
                code: error.code().to_owned(),
                message: error.details().unwrap_or_default().to_owned(),
            }),
            _ => None,
        };
        match &self.0 {
            Value::Array(values) => values.iter().find_map(error),
            value => error(value),
        }
    }

    pub(crate) fn ok(self) -> Result<Reply> {
        self.error().map_or(Ok(self), Err)
    }

    pub(crate) const fn is_nil(&self) -> bool {
        matches!(self.0, Value::Nil)
    }

    pub(crate) fn bytes(self) -> Result<Bytes> {
        match self.ok()?.0 {
            Value::BulkString(bytes) => Ok(bytes.into()),
            Value::SimpleString(text) => Ok(text.into()),
            Value::Int(number) => Ok(number.to_string().into()),
            _ => Err(unexpected("a string")),
        }
    }

    /// A number or an id, from a string or an integer.
    pub(crate) fn parse<T: FromStr>(self) -> Result<T> {
        let bytes = self.bytes()?;
        let parsed = str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok());
        parsed.ok_or_else(|| unexpected(std::any::type_name::<T>()))
    }

    pub(crate) fn list(self) -> Result<Vec<Reply>> {
        match self.ok()?.0 {
            Value::Array(values) => Ok(values.into_iter().map(Reply).collect()),
            _ => Err(unexpected("an array")),
        }
    }

    /// The first elements of an array.
    pub(crate) fn tuple<const N: usize>(self) -> Result<[Reply; N]> {
        let mut list = self.list()?;
        list.truncate(N);
        list.try_into().map_err(|_| unexpected("a longer array"))
    }

    /// An array of alternating names and values.
    pub(crate) fn pairs(self) -> Result<Vec<(Bytes, Reply)>> {
        let mut list = self.list()?.into_iter();
        let mut pairs = Vec::new();
        while let (Some(name), Some(value)) = (list.next(), list.next()) {
            pairs.push((name.bytes()?, value));
        }
        Ok(pairs)
    }

    /// Some values of such an array; nil for those that it lacks.
    pub(crate) fn fields<const N: usize>(self, names: [&str; N]) -> Result<[Reply; N]> {
        let mut pairs = self.pairs()?;
        Ok(names.map(|name| {
            let found = pairs.iter_mut().find(|(other, _)| other == name);
            found.map(|(_, value)| std::mem::take(value)).unwrap_or_default()
        }))
    }

    /// The cluster's or server's time in milliseconds since 1970, from the reply of `TIME`.
    pub(crate) fn time_ms(self) -> Result<u64> {
        let [seconds, micros] = self.tuple()?;
        Ok(seconds
            .parse::<u64>()?
            .saturating_mul(1000)
            .saturating_add(micros.parse::<u64>()? / 1000))
    }
}

fn unexpected(what: &str) -> Error {
    Error::Failed(format!("unexpected reply from the server: expected {what}"))
}

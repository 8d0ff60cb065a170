//! gRPC transport of the load generator, built on `kvorum-client`.

use futures::StreamExt;
use kvorum_client::{
    Client, Error, EventKind, Found, Operation, OperationResult, Options, PutOptions, Watch,
};

use crate::request::{Command, ConnectOptions, Outcome, Watched};
use crate::watchers::Values;

/// A client with one connection of its own.
#[derive(Debug)]
pub struct GrpcConnection {
    client: Client,
}

impl GrpcConnection {
    /// A client that repeats nothing: what fails is counted.
    ///
    /// # Errors
    /// If nobody answers.
    pub async fn connect(connect: &ConnectOptions) -> Result<GrpcConnection, crate::Error> {
        let mut options = Options::new([connect.address.clone()]);
        options.keyspace.clone_from(&connect.keyspace);
        let level = connect.consistency.map(kvorum_client::Consistency::with_locality);
        let (consistency, locality) = level.unzip();
        options.consistency = consistency;
        options.timeout = connect.timeout;
        options.tls.clone_from(&connect.tls);
        options.retries_per_ten = 0;
        options.credentials.clone_from(&connect.credentials);
        let client = Client::new(options)?.with_locality(locality.unwrap_or_default());
        client.status().await?;
        Ok(GrpcConnection { client })
    }

    /// Runs one command as a call of its own, several reads and writes as one batch.
    ///
    /// # Errors
    /// Never: the client makes its connections anew by itself, and every request has an outcome.
    pub async fn run(
        &self,
        commands: &[Command],
        mut report: impl FnMut(usize, Outcome),
    ) -> anyhow::Result<()> {
        let batch: Option<Vec<Operation>> = match commands {
            [_] => None,
            _ => commands.iter().map(operation).collect(),
        };
        let Some(batch) = batch else {
            for (index, command) in commands.iter().enumerate() {
                report(index, self.run_alone(command).await);
            }
            return Ok(());
        };
        match self.client.batch(&batch).await {
            Ok(results) => {
                for (index, result) in results.into_iter().enumerate() {
                    report(index, result.map_or_else(|error| failed(&error), |r| outcome(&r)));
                }
            }
            Err(error) => (0..commands.len()).for_each(|index| report(index, failed(&error))),
        }
        Ok(())
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// If it is refused.
    pub async fn watch(&self, watched: Watched) -> anyhow::Result<Values> {
        let watch = match watched {
            Watched::Key(key) => Watch::key(key),
            Watched::Prefix(prefix) => Watch::prefix(prefix),
        };
        let watcher = self.client.watch(watch).await.map_err(crate::Error::Request)?;
        let values = futures::stream::try_unfold(watcher, |mut watcher| async move {
            let events = watcher.next().await.map_err(crate::Error::Request)?.events;
            let values = events.into_iter().filter_map(|event| match event.kind {
                EventKind::Put { value, .. } => value,
                _ => None,
            });
            anyhow::Ok(Some((values.collect(), watcher)))
        });
        Ok(values.boxed())
    }

    async fn run_alone(&self, command: &Command) -> Outcome {
        let result = match command {
            Command::Get { key } => self.client.get(key.clone()).await.map(|found| read(&found)),
            Command::Put { key, value } => {
                self.client.put(key.clone(), value.clone()).await.map(|_| Outcome::Done)
            }
            Command::Scan { prefix, limit } => self.scan(prefix.clone(), *limit).await,
        };
        result.unwrap_or_else(|error| failed(&error))
    }

    async fn scan(&self, prefix: bytes::Bytes, limit: u32) -> Result<Outcome, Error> {
        let mut scan = self.client.scan(prefix).limit(limit);
        let mut any = Outcome::Missing;
        while scan.next().await?.is_some() {
            any = Outcome::Done;
        }
        Ok(any)
    }
}

fn operation(command: &Command) -> Option<Operation> {
    match command {
        Command::Get { key } => Some(Operation::Get { key: key.clone() }),
        Command::Put { key, value } => Some(Operation::Put {
            key: key.clone(),
            value: value.clone(),
            options: PutOptions::default(),
        }),
        Command::Scan { .. } => None,
    }
}

const fn read(found: &Option<Found>) -> Outcome {
    if found.is_some() { Outcome::Done } else { Outcome::Missing }
}

const fn outcome(result: &OperationResult) -> Outcome {
    match result {
        OperationResult::Got(found) => read(found),
        OperationResult::Written(_) => Outcome::Done,
    }
}

fn failed(error: &Error) -> Outcome {
    Outcome::Failed(format!("{} {error}", error.code()))
}

//! Transactions: compare, read and write keys in one step. Only strong keyspaces have
//! them.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::Version;
use kvorum_proto::kvorum::v1;

use crate::error::Effect;
use crate::routing::Route;
use crate::types::{found, version};
use crate::{Client, Error, Found, PutOptions};

/// A transaction. In a sharded keyspace its keys must share a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All of these must hold.
    pub compare: Vec<(Bytes, Condition)>,
    /// What is done if they do.
    pub then: Vec<Step>,
    /// What is done if one does not.
    pub otherwise: Vec<Step>,
}

/// A precondition on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It has no value.
    Absent,
    /// It has a value.
    Present,
    /// It has a value of exactly this version.
    Version(Version),
    /// It has exactly this value.
    Value(Bytes),
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read a key.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Store a value.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
        /// How.
        options: PutOptions,
    },
    /// Delete a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Add to the decimal integer that the value is; a missing one counts as zero.
    Increment {
        /// The key.
        key: Bytes,
        /// What is added.
        by: i64,
    },
    /// Change when the value stops being visible.
    Expire {
        /// The key.
        key: Bytes,
        /// After this time; never when absent.
        ttl: Option<Duration>,
    },
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// Whether all comparisons held.
    pub held: bool,
    /// What became of the steps that were chosen, in their order.
    pub steps: Vec<StepOutcome>,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// To [`Step::Get`].
    Got(Option<Found>),
    /// To [`Step::Put`].
    Stored {
        /// The version of the value.
        version: Version,
        /// How many replicas had it on disk when the answer was made.
        acked: u32,
        /// Whether the key had a value before.
        was_live: bool,
    },
    /// To [`Step::Delete`].
    Deleted {
        /// Whether the key had a value before.
        was_live: bool,
    },
    /// To [`Step::Increment`].
    Incremented {
        /// The sum.
        value: i64,
        /// The version of the value.
        version: Version,
    },
    /// To [`Step::Expire`].
    Expires {
        /// Whether the key had a value.
        found: bool,
    },
    /// The step was not done, because what is stored does not allow it; the others were.
    Refused(String),
}

impl Client {
    /// Runs a transaction, all or nothing: if a step fails, no step takes effect.
    ///
    /// # Errors
    /// [`Error`]; [`Error::Invalid`] naming the step that failed, one with the code `NOTSTRONG` in an
    /// eventual keyspace, `CROSSSLOT` if the keys span slots of a sharded one (hash tags such as
    /// `{user}:1` put keys into one).
    pub async fn transact(&self, txn: &Txn) -> Result<TxnOutcome, Error> {
        self.send_txn(txn, true).await
    }

    /// The same as [`Client::transact`].
    ///
    /// # Errors
    /// Those of [`Client::transact`].
    pub async fn transact_atomic(&self, txn: &Txn) -> Result<TxnOutcome, Error> {
        self.transact(txn).await
    }

    /// Runs a transaction without rollback: a step that fails is [`StepOutcome::Refused`] and the
    /// others take effect, as in Redis.
    ///
    /// # Errors
    /// Those of [`Client::transact`], except for a step that fails.
    pub async fn transact_without_rollback(&self, txn: &Txn) -> Result<TxnOutcome, Error> {
        self.send_txn(txn, false).await
    }

    async fn send_txn(&self, txn: &Txn, atomic: bool) -> Result<TxnOutcome, Error> {
        let mut steps = txn.then.iter().chain(&txn.otherwise);
        let reads = steps.all(|step| matches!(step, Step::Get { .. }));
        let effect = if reads { Effect::Reads } else { Effect::Writes };
        let request = v1::TxnRequest {
            compares: txn.compare.iter().map(wire_compare).collect(),
            success: txn.then.iter().map(wire_step).collect(),
            failure: txn.otherwise.iter().map(wire_step).collect(),
            atomic: Some(atomic),
            ..Default::default()
        };
        let answer = self.send_wire_txn(effect, &request).await?;
        let asked = if answer.succeeded { &txn.then } else { &txn.otherwise };
        if asked.len() != answer.results.len() {
            return Err(broken("the response and the transaction differ in their number of steps"));
        }
        let steps = asked.iter().zip(answer.results).map(|(step, result)| outcome(step, result));
        Ok(TxnOutcome { held: answer.succeeded, steps: steps.collect::<Result<_, _>>()? })
    }

    pub(crate) async fn send_wire_txn(
        &self,
        effect: Effect,
        txn: &v1::TxnRequest,
    ) -> Result<v1::TxnResponse, Error> {
        self.run_routed(first_key(txn).map(Route::to_leader), effect, |attempt| {
            let keyspace = self.options().keyspace.clone();
            let timeout_ms = attempt.timeout_ms();
            let request = v1::TxnRequest { keyspace, timeout_ms, ..txn.clone() };
            async move { attempt.kv().txn(attempt.request(request)).await }
        })
        .await
    }

    /// Adds to the decimal integer that the value of a key is, and returns the sum. A missing value
    /// counts as zero.
    ///
    /// # Errors
    /// [`Error`]; [`Error::Invalid`] if the value is no integer, the sum is too large, or the key
    /// holds a collection (`WRONGTYPE`).
    pub async fn increment(&self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        match self.single(None, Step::Increment { key: key.into(), by }).await? {
            StepOutcome::Incremented { value, .. } => Ok(value),
            _ => Err(mismatch()),
        }
    }

    /// Stores a value if a condition holds, and returns its version; otherwise the version of the
    /// present value, if there is one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        condition: Condition,
        value: impl Into<Bytes>,
        options: PutOptions,
    ) -> Result<Result<Version, Option<Version>>, Error> {
        let key = key.into();
        let value = value.into();
        let put = Step::Put { key: key.clone(), value, options };
        match self.single(Some((key, condition)), put).await? {
            StepOutcome::Stored { version, .. } => Ok(Ok(version)),
            StepOutcome::Got(found) => Ok(Err(found.map(|found| found.version))),
            _ => Err(mismatch()),
        }
    }

    /// Changes when the value of a key stops being visible: after `ttl`, or never when absent.
    /// Returns whether there was a value.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn expire(
        &self,
        key: impl Into<Bytes>,
        ttl: Option<Duration>,
    ) -> Result<bool, Error> {
        match self.single(None, Step::Expire { key: key.into(), ttl }).await? {
            StepOutcome::Expires { found } => Ok(found),
            _ => Err(mismatch()),
        }
    }

    /// Writes if the condition holds, else reads the header of its key, which may have any type.
    async fn single(
        &self,
        compare: Option<(Bytes, Condition)>,
        step: Step,
    ) -> Result<StepOutcome, Error> {
        let header = |(key, _): &(Bytes, Condition)| {
            let get = v1::GetRequest { key: key.clone(), header_only: true, ..Default::default() };
            v1::Operation { kind: Some(v1::operation::Kind::Get(get)) }
        };
        let request = v1::TxnRequest {
            compares: compare.iter().map(wire_compare).collect(),
            success: vec![wire_step(&step)],
            failure: compare.iter().map(header).collect(),
            // There is one step, whose own error is wanted.
            atomic: Some(false),
            ..Default::default()
        };
        let answer = self.send_wire_txn(Effect::Writes, &request).await?;
        let result = answer.results.into_iter().next().ok_or_else(mismatch)?;
        if let Some(v1::operation_result::Kind::Failure(failure)) = result.kind {
            let message = format!("{}; nothing was executed", failure.message);
            return Err(Error::of_code(failure.code, Some("no"), message, Effect::Writes));
        }
        match compare {
            Some((key, _)) if !answer.succeeded => outcome(&Step::Get { key }, result),
            _ => outcome(&step, result),
        }
    }
}

/// The key that a transaction is routed by: all its keys are in one partition.
fn first_key(txn: &v1::TxnRequest) -> Option<&[u8]> {
    use v1::operation::Kind;
    if let Some(compare) = txn.compares.first() {
        return Some(&compare.key);
    }
    Some(match txn.success.first().or(txn.failure.first())?.kind.as_ref()? {
        Kind::Get(step) => &step.key,
        Kind::Put(step) => &step.key,
        Kind::Delete(step) => &step.key,
        Kind::Increment(step) => &step.key,
        Kind::Expire(step) => &step.key,
    })
}

fn mismatch() -> Error {
    broken("the response does not match the transaction")
}

fn broken(text: &str) -> Error {
    Error::of_code("BROKEN".to_owned(), None, text.to_owned(), Effect::Writes)
}

fn wire_compare((key, condition): &(Bytes, Condition)) -> v1::Compare {
    use v1::compare::Condition as Wire;
    let condition = match condition {
        Condition::Absent => Wire::Exists(false),
        Condition::Present => Wire::Exists(true),
        Condition::Version(version) => Wire::Version(version.to_string()),
        Condition::Value(value) => Wire::Value(value.clone()),
    };
    v1::Compare { key: key.clone(), condition: Some(condition) }
}

fn wire_step(step: &Step) -> v1::Operation {
    use v1::operation::Kind;
    let ttl_ms = |ttl: Duration| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let kind = match step.clone() {
        Step::Get { key } => Kind::Get(v1::GetRequest { key, ..Default::default() }),
        Step::Put { key, value, options } => {
            let expiry = options.ttl.map(|ttl| v1::put_request::Expiry::TtlMs(ttl_ms(ttl)));
            Kind::Put(v1::PutRequest { key, value, expiry, ..Default::default() })
        }
        Step::Delete { key } => Kind::Delete(v1::DeleteRequest { key, ..Default::default() }),
        Step::Increment { key, by } => Kind::Increment(v1::IncrementRequest { key, by }),
        Step::Expire { key, ttl } => {
            let expiry = ttl.map(|ttl| v1::expire_request::Expiry::TtlMs(ttl_ms(ttl)));
            Kind::Expire(v1::ExpireRequest { key, expiry })
        }
    };
    v1::Operation { kind: Some(kind) }
}

fn outcome(step: &Step, result: v1::OperationResult) -> Result<StepOutcome, Error> {
    use v1::operation_result::Kind;
    Ok(match (step, result.kind) {
        (_, Some(Kind::Failure(failure))) => StepOutcome::Refused(failure.message),
        (Step::Get { key }, Some(Kind::Get(answer))) => {
            StepOutcome::Got(found(key.clone(), answer)?)
        }
        (Step::Put { .. }, Some(Kind::Put(v1::PutResponse { version: text, acked, was_live }))) => {
            StepOutcome::Stored { version: version(&text)?, acked, was_live }
        }
        (Step::Delete { .. }, Some(Kind::Delete(answer))) => {
            StepOutcome::Deleted { was_live: answer.was_live }
        }
        (Step::Increment { .. }, Some(Kind::Increment(answer))) => {
            let version = version(&answer.version)?;
            StepOutcome::Incremented { value: answer.value, version }
        }
        (Step::Expire { .. }, Some(Kind::Expire(answer))) => {
            StepOutcome::Expires { found: answer.found }
        }
        _ => return Err(mismatch()),
    })
}

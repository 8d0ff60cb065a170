//! Batch and transaction routes.

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use kvorum_core::{Action, Compare, Condition, Error, Op, Outcome, Reply, Step, Txn, Want};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body::{self, OperationResult};
use super::keys::{IDEMPOTENCY_KEY_MEANS, RequestOptions, expiry, run_headers};
use super::payload::Payload;
use super::problem::Problem;
use super::schema;
use super::streamed::StreamedJson;
use super::text;
use super::uri::{Path, Query};
use crate::data::{Reservation, StepResult, Written, put};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let batch = Doc::new("Run operations that are independent of each other.")
        .header("Idempotency-Key", IDEMPOTENCY_KEY_MEANS)
        .takes::<Batch>("application/json")
        .answers::<body::BatchResults>("application/json");
    let txn = Doc::new(
        "Compare and write keys (of one slot, if sharded) atomically; needs a strong keyspace.",
    )
    .header("Idempotency-Key", IDEMPOTENCY_KEY_MEANS)
    .takes::<Transaction>("application/json")
    .answers::<body::TxnResults>("application/json");
    api.route(Verb::Post, "/v1/keyspaces/{ks}/batch", User, run, &run_headers(batch)).route(
        Verb::Post,
        "/v1/keyspaces/{ks}/txn",
        User,
        transact,
        &run_headers(txn),
    )
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Batch {
    /// Only get, put and delete.
    #[schemars(length(max = 4096))]
    operations: Vec<Operation>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "OperationKind")]
enum Kind {
    Get,
    Put,
    Delete,
    Increment,
    Expire,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "TxnOperation")]
struct Operation {
    op: Kind,
    key: Option<String>,
    #[schemars(with = "Option<schema::Base64>")]
    key_base64: Option<String>,
    value: Option<String>,
    #[schemars(with = "Option<schema::Base64>")]
    value_base64: Option<String>,
    /// For put and expire; no expiry by default.
    ttl_ms: Option<u64>,
    /// The amount of an increment; 1 by default.
    by: Option<i64>,
}

impl Operation {
    fn into_op(self) -> Outcome<Op> {
        let only_put = self.has_value() || self.ttl_ms.is_some();
        let key = text::bytes("key", self.key, self.key_base64)?;
        match self.op {
            Kind::Increment | Kind::Expire => {
                Err(Error::invalid("increment and expire are operations of transactions"))
            }
            _ if self.by.is_some() => Err(Error::invalid("only increment takes by")),
            Kind::Put => {
                let value = text::bytes("value", self.value, self.value_base64)?;
                Ok(Op::Put { key, value, expiry: expiry(self.ttl_ms)?, tag: 0 })
            }
            _ if only_put => Err(Error::invalid("only put takes value and ttl_ms")),
            Kind::Get => Ok(Op::Get { key, want: Want::Value }),
            Kind::Delete => Ok(Op::Delete { key }),
        }
    }
}

async fn run(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    headers: HeaderMap,
    payload: Payload,
) -> Result<(Extension<Reservation>, StreamedJson), Problem> {
    let keyspace = path.keyspace()?;
    let options = RequestOptions::of(&headers)?;
    let batch: Batch = payload.for_keyspace(app.data(), &keyspace).json_batch().await?;
    let calls = batch.operations.into_iter().map(|operation| {
        let op = operation.into_op()?;
        Ok(options.call(keyspace.clone(), op))
    });
    let (replies, reservation) = app.data().run_all(&identity, calls.collect()).await?;
    let results = replies.into_iter().map(result).collect();
    Ok((Extension(reservation), StreamedJson(body::BatchResults { results }.into())))
}

fn result(reply: Outcome<Reply>) -> Value {
    let result = match reply {
        Ok(Reply::Found(ref item)) => OperationResult::Found(text::item(item, true)),
        Ok(Reply::Missing(version)) => OperationResult::Missing {
            found: false,
            version: version.map(|version| version.to_string()),
        },
        Ok(Reply::Written { version, acked, was_live }) => {
            let acked = u32::try_from(acked).unwrap_or(u32::MAX);
            OperationResult::Written(Written { version, acked, was_live }.into())
        }
        Ok(
            Reply::Page(..)
            | Reply::Count(_)
            | Reply::Feed(_)
            | Reply::Dump(_)
            | Reply::Batch(_)
            | Reply::Txn(_),
        ) => return json!({}),
        Err(error) => OperationResult::Failed { error: Problem::from(error).body() },
    };
    json!(result)
}

/// Runs `then` if all comparisons hold, otherwise `else`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Txn")]
struct Transaction {
    #[serde(default)]
    compare: Vec<Comparison>,
    #[serde(default)]
    then: Vec<Operation>,
    #[serde(default, rename = "else")]
    otherwise: Vec<Operation>,
    /// By default a step that fails rolls the others back, and the answer is 400. If this is false, the
    /// step's result is an error and the other steps take effect.
    atomic: Option<bool>,
}

/// A condition on a key: exactly one of `version`, `value` and `exists`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Comparison {
    key: Option<String>,
    #[schemars(with = "Option<schema::Base64>")]
    key_base64: Option<String>,
    version: Option<String>,
    value: Option<String>,
    #[schemars(with = "Option<schema::Base64>")]
    value_base64: Option<String>,
    exists: Option<bool>,
}

impl Comparison {
    fn into_compare(self) -> Outcome<Compare> {
        let key = text::bytes("key", self.key, self.key_base64)?;
        let value = self.value.is_some() || self.value_base64.is_some();
        let condition = match (self.version, value, self.exists) {
            (Some(version), false, None) => {
                let wrong = |error| Error::invalid(format!("{version:?}: {error}"));
                Condition::Version(version.parse().map_err(wrong)?)
            }
            (None, true, None) => {
                Condition::Value(text::bytes("value", self.value, self.value_base64)?)
            }
            (None, false, Some(true)) => Condition::Present,
            (None, false, Some(false)) => Condition::Absent,
            _ => {
                let text = "a comparison has exactly one of version, value and exists";
                return Err(Error::invalid(text));
            }
        };
        Ok(Compare { key, condition })
    }
}

impl Operation {
    fn into_step(self) -> Outcome<Step> {
        let action = match self.op {
            Kind::Increment if self.has_value() || self.ttl_ms.is_some() => {
                return Err(Error::invalid("increment takes by, and no value and ttl_ms"));
            }
            Kind::Expire if self.has_value() || self.by.is_some() => {
                return Err(Error::invalid("expire takes ttl_ms, and no value and by"));
            }
            Kind::Increment => Action::Add(self.by.unwrap_or(1)),
            Kind::Expire => Action::Expire { expiry: expiry(self.ttl_ms)?, only: Vec::new() },
            Kind::Get | Kind::Put | Kind::Delete => return self.into_op().and_then(step_of),
        };
        Ok(Step::new(text::bytes("key", self.key, self.key_base64)?, action))
    }

    const fn has_value(&self) -> bool {
        self.value.is_some() || self.value_base64.is_some()
    }
}

fn step_of(op: Op) -> Outcome<Step> {
    match op {
        Op::Put { key, value, expiry, tag } => Ok(put(key, value, expiry, tag)),
        Op::Delete { key } => Ok(Step::new(key, Action::Delete)),
        Op::Get { key, .. } => Ok(Step::read(key)),
        _ => Err(Error::invalid("the operation cannot be part of a transaction")),
    }
}

async fn transact(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
    payload: Payload,
) -> Result<StreamedJson, Problem> {
    if query.bytes("atomic").is_some() {
        return Err(Error::invalid("atomic is a field of the body, not a query parameter").into());
    }
    let keyspace = path.keyspace()?;
    app.data().require_strong(&keyspace, "a transaction")?;
    let options = RequestOptions::of(&headers)?;
    let asked: Transaction = payload.for_keyspace(app.data(), &keyspace).json_batch().await?;
    let steps = |operations: Vec<Operation>| {
        operations.into_iter().map(Operation::into_step).collect::<Outcome<Vec<Step>>>()
    };
    let compare = asked.compare.into_iter().map(Comparison::into_compare);
    let txn = Txn {
        compare: compare.collect::<Outcome<_>>()?,
        then: steps(asked.then)?,
        otherwise: steps(asked.otherwise)?,
        atomic: asked.atomic.unwrap_or(true),
        large_reply: false,
    };
    let done = app.data().transact(&identity, options.call(keyspace, Op::Txn(txn))).await?;
    let results = done.steps.into_iter().map(|result| json!(step(&result))).collect();
    Ok(StreamedJson(body::TxnResults { results, succeeded: done.held }.into()))
}

fn step(result: &StepResult) -> OperationResult<'_> {
    match result {
        StepResult::Read { item: Some(item), .. } => OperationResult::Found(text::item(item, true)),
        StepResult::Read { item: None, .. } => OperationResult::Absent { found: false },
        StepResult::Stored(done) | StepResult::Deleted(done) | StepResult::Expires(_, done) => {
            OperationResult::Written(done.into())
        }
        StepResult::Added(sum, done) => {
            OperationResult::Incremented { integer: *sum, written: done.into() }
        }
        StepResult::WrongType(found) => {
            OperationResult::Failed { error: Problem::from(Error::WrongType(*found)).body() }
        }
        StepResult::Refused(refusal) => {
            OperationResult::Failed { error: Problem::from(*refusal).body() }
        }
    }
}

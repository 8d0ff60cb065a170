//! Keys with their tags and absolute expiry, read and written in bulk for export and import.

use bytes::Bytes;
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1::{self, operation, operation_result};
use tonic::Response;

use crate::error::Effect;
use crate::routing::Route;
use crate::types::{expiry, value_type};
use crate::{Client, Error, PutOptions, ValueType};

/// The most keys in a page of a scan.
const PAGE_KEYS: u32 = 1000;

/// A key and what is stored with it, except its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The value; empty for a collection.
    pub value: Bytes,
    /// When it expires, in milliseconds since 1970; never when absent.
    pub expires_at_ms: Option<u64>,
    /// The integer that is stored with the value.
    pub tag: u32,
}

impl Client {
    /// One page of a scan and the cursor of the next. The cursor is empty at the start and at the end.
    /// Any page may be empty, so continue until the cursor is.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn scan_records(
        &self,
        prefix: &Bytes,
        cursor: &str,
    ) -> Result<(Vec<(Record, ValueType)>, String), Error> {
        self.scan_page(prefix, cursor, false).await
    }

    /// As [`Client::scan_records`], with only the keys.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn scan_keys(
        &self,
        prefix: &Bytes,
        cursor: &str,
    ) -> Result<(Vec<Bytes>, String), Error> {
        let (records, next) = self.scan_page(prefix, cursor, true).await?;
        Ok((records.into_iter().map(|(record, _)| record.key).collect(), next))
    }

    async fn scan_page(
        &self,
        prefix: &Bytes,
        cursor: &str,
        header_only: bool,
    ) -> Result<(Vec<(Record, ValueType)>, String), Error> {
        let (level, max_stale_ms) = convert::wire_consistency(self.level());
        let page = self.run(Effect::Reads, |attempt| async move {
            let request = v1::ScanRequest {
                keyspace: self.options().keyspace.clone(),
                prefix: prefix.clone(),
                cursor: cursor.to_owned(),
                limit: PAGE_KEYS,
                header_only,
                consistency: level.into(),
                max_stale_ms,
                timeout_ms: attempt.timeout_ms(),
            };
            attempt.kv().scan(request).await?.into_inner().message().await.map(Response::new)
        });
        let page = page.await?.unwrap_or_default();
        let records = page.items.into_iter().map(|item| {
            let v1::Item { key, value, tag, expires_at_ms, r#type, .. } = item;
            (Record { key, value, tag, expires_at_ms: expiry(expires_at_ms) }, value_type(&r#type))
        });
        Ok((records.collect(), page.cursor))
    }

    /// Stores strings in one batch, which is not retried after an unknown outcome.
    ///
    /// # Errors
    /// [`Error`] if the call as a whole failed.
    pub async fn put_records(&self, records: &[Record]) -> Result<Vec<Result<(), Error>>, Error> {
        let route = records.first().and_then(|first| self.route(&first.key, Effect::WritesOnce));
        let results = self.batch_of(route, Effect::WritesOnce, records, |record, timeout_ms| {
            let key = record.key.clone();
            let value = record.value.clone();
            operation::Kind::Put(v1::PutRequest {
                expiry: record.expires_at_ms.map(v1::put_request::Expiry::ExpiresAtMs),
                tag: record.tag,
                ..self.put_request(key, value, PutOptions::default(), timeout_ms)
            })
        });
        Ok(results.await?.into_iter().map(|result| result.map(drop)).collect())
    }

    /// Stores a string in a strong keyspace unless its key exists, and returns whether it has.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn create_record(&self, record: &Record) -> Result<bool, Error> {
        let Record { key, value, expires_at_ms, tag } = record.clone();
        let absent = v1::Compare {
            key: key.clone(),
            condition: Some(v1::compare::Condition::Exists(false)),
        };
        let expiry = expires_at_ms.map(v1::put_request::Expiry::ExpiresAtMs);
        let put = v1::PutRequest { key, value, expiry, tag, ..Default::default() };
        let success = vec![v1::Operation { kind: Some(operation::Kind::Put(put)) }];
        let txn = v1::TxnRequest { compares: vec![absent], success, ..Default::default() };
        Ok(self.send_wire_txn(Effect::Writes, &txn).await?.succeeded)
    }

    /// Whether each key exists, with any type, in one batch.
    ///
    /// # Errors
    /// [`Error`] if the call as a whole failed.
    pub async fn keys_exist(&self, keys: &[Bytes]) -> Result<Vec<Result<bool, Error>>, Error> {
        let route = keys.first().and_then(|first| self.route(first, Effect::Reads));
        let results = self.batch_of(route, Effect::Reads, keys, |key, timeout_ms| {
            let request = self.get_request(key.clone(), timeout_ms);
            operation::Kind::Get(v1::GetRequest { header_only: true, ..request })
        });
        let found = |kind| matches!(kind, operation_result::Kind::Get(answer) if answer.found);
        Ok(results.await?.into_iter().map(|result| result.map(found)).collect())
    }

    /// The string of each key, if it has one, in one batch. A key fails if it holds a collection, or
    /// its value does not fit into the response.
    ///
    /// # Errors
    /// [`Error`] if the call as a whole failed.
    pub async fn get_records(
        &self,
        keys: &[Bytes],
    ) -> Result<Vec<Result<Option<Record>, Error>>, Error> {
        let route = keys.first().and_then(|first| self.route(first, Effect::Reads));
        let results = self.batch_of(route, Effect::Reads, keys, |key, timeout_ms| {
            operation::Kind::Get(self.get_request(key.clone(), timeout_ms))
        });
        let record = |key: &Bytes, kind| match kind {
            operation_result::Kind::Get(answer) if answer.found => Some(Record {
                key: key.clone(),
                value: answer.value,
                expires_at_ms: expiry(answer.expires_at_ms),
                tag: answer.tag,
            }),
            _ => None,
        };
        let results = keys.iter().zip(results.await?);
        Ok(results.map(|(key, result)| result.map(|kind| record(key, kind))).collect())
    }

    async fn batch_of<T>(
        &self,
        route: Option<Route>,
        effect: Effect,
        items: &[T],
        operation: impl Fn(&T, u32) -> operation::Kind,
    ) -> Result<Vec<Result<operation_result::Kind, Error>>, Error> {
        let answer = self.run_routed(route, effect, |attempt| {
            let wire = |item| v1::Operation { kind: Some(operation(item, attempt.timeout_ms())) };
            let request = v1::BatchRequest { operations: items.iter().map(wire).collect() };
            async move { attempt.kv().batch(request).await }
        });
        let answer = answer.await?;
        self.note_batch(route, &answer);
        let mut results = answer.results.into_iter();
        let result = |_| match results.next().and_then(|result| result.kind) {
            Some(operation_result::Kind::Failure(v1::Failure { code, executed, message })) => {
                Err(Error::of_code(code, Some(&executed), message, effect))
            }
            Some(kind) => Ok(kind),
            None => Err(Error::of_code("BROKEN".into(), None, "no result".into(), effect)),
        };
        Ok(items.iter().map(result).collect())
    }
}

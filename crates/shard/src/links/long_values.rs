//! Finds the values of an envelope that may be too long to copy in one turn.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Action, Answer, Condition, Op, Output, Reply, Txn};

use crate::wire::Envelope;

type Visitor<'a> = dyn FnMut(&mut Bytes) + 'a;

/// Visits them in an order that does not depend on their contents.
pub(super) fn visit(envelope: &mut Envelope, visitor: &mut Visitor<'_>) {
    match envelope {
        Envelope::Forward { request, .. } => visit_op(&mut request.op, visitor),
        Envelope::Forwarded { outcome: Ok(reply), .. } => visit_reply(reply, visitor),
        _ => {}
    }
}

fn visit_op(op: &mut Op, visitor: &mut Visitor<'_>) {
    match op {
        Op::Put { value, .. } => visitor(value),
        Op::Txn(txn) => visit_txn(txn, visitor),
        Op::Batch(ops) => Arc::make_mut(ops).iter_mut().for_each(|op| visit_op(op, visitor)),
        _ => {}
    }
}

fn visit_txn(txn: &mut Txn, visitor: &mut Visitor<'_>) {
    for compare in &mut txn.compare {
        if let Condition::Value(value) = &mut compare.condition {
            visitor(value);
        }
    }
    for step in txn.then.iter_mut().chain(&mut txn.otherwise) {
        match &mut step.action {
            Action::Put { value, .. }
            | Action::Append(value)
            | Action::SetRange { bytes: value, .. } => visitor(value),
            Action::Command(command) => {
                Arc::make_mut(command).args.iter_mut().for_each(&mut *visitor);
            }
            Action::Txn(inner) => visit_txn(inner, visitor),
            _ => {}
        }
    }
}

fn visit_reply(reply: &mut Reply, visitor: &mut Visitor<'_>) {
    match reply {
        Reply::Found(item) => visitor(&mut item.value),
        Reply::Page(items, _) => items.iter_mut().for_each(|item| visitor(&mut item.value)),
        Reply::Txn(answer) => visit_answer(answer, visitor),
        Reply::Batch(replies) => replies.iter_mut().for_each(|one| visit_reply(one, visitor)),
        _ => {}
    }
}

fn visit_answer(answer: &mut Answer, visitor: &mut Visitor<'_>) {
    for done in &mut answer.steps {
        if let Some(item) = &mut done.previous {
            visitor(&mut item.value);
        }
        match &mut done.output {
            Output::Value(value) => visitor(value),
            Output::Txn(inner) => visit_answer(inner, visitor),
            _ => {}
        }
    }
}

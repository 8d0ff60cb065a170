//! CONFIG SET of the settings that are cluster state.

use std::sync::{Arc, OnceLock};

use kvorum_control::Command;
use kvorum_core::{Outcome, Reply};

use crate::call::{Call, Step};
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// Changes settings in the whole cluster, and then runs `also` and replies.
pub(crate) fn set(
    call: &mut Call<'_, '_>,
    settings: Vec<(&'static str, String)>,
    also: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let mut plans = Vec::new();
    for (name, value) in settings {
        call.calls.principal.note_administration(&format!("set {name} to '{value}'"));
        let command = Command::Set { name: name.to_owned(), value };
        plans.push(call.calls.node().administer(command, false));
    }
    let outcome = Arc::new(OnceLock::new());
    let job = Change { outcome: Arc::clone(&outcome), also };
    call.calls.principal.offloaded_task = Some(Box::pin(async move {
        let mut results = Vec::new();
        for plan in plans {
            results.push(plan.await.map(drop));
        }
        outcome.get_or_init(|| combine(results));
    }));
    Step::Barrier(Box::new(job))
}

/// A change that fails after another has succeeded leaves the command's outcome unknown.
fn combine(results: Vec<Outcome<()>>) -> Outcome<()> {
    let any_succeeded = results.iter().any(Result::is_ok);
    results.into_iter().collect::<Outcome<()>>().map_err(|error| match any_succeeded {
        true => kvorum_core::Error::CoordinatorLost { executed: kvorum_core::Executed::Unknown },
        false => error,
    })
}

/// A CONFIG SET that waits for the control plane.
struct Change<F> {
    outcome: Arc<OnceLock<Outcome<()>>>,
    also: F,
}

impl<F: FnOnce(&mut Finish<'_>)> Job for Change<F> {
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        self.outcome.get().cloned().ok_or_else(ErrorReply::incomplete)??;
        (self.also)(finish);
        finish.out.simple("OK");
        Ok(())
    }
}

//! FUNCTION and FCALL. The libraries are in the metadata, and a call carries its source to the leader.

mod broadcasts;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use kvorum_commands::{Plan, parse_integer};
use kvorum_control::{Fence, FunctionChange};
use kvorum_core::{Action, Error, Frame, FunctionInfo, FunctionLibrary, Txn, glob};
use kvorum_node::{NodeView, PendingPlan, await_fences, propagate};

use self::broadcasts::Broadcasts;
use crate::arg::Arg;
use crate::call::{Call, Handled};
use crate::clients::lock;
use crate::cluster_settings::offload;
use crate::error::{ErrorReply, layout_unknown};
use crate::eval::check_key_count;
use crate::introspection::map;
use crate::queue::Finish;
use crate::server::Server;
use crate::table::Command;

const SHA_DIGITS: usize = 40;

/// Caches the decoded libraries.
#[derive(Default)]
pub(crate) struct Functions {
    registry: Mutex<Arc<Registry>>,
    /// The version of the fence that a command on this port has last waited for.
    awaited_fence: Arc<AtomicU64>,
    /// Used on the cluster port only.
    broadcasts: Mutex<Broadcasts>,
}

/// The libraries of one version of the metadata.
#[derive(Default)]
pub(crate) struct Registry {
    version: u64,
    libraries: Vec<FunctionLibrary>,
    /// By name in lower case.
    callees: BTreeMap<Vec<u8>, Callee>,
}

struct Callee {
    /// The SHA-1 of the library, followed by the function's name.
    id: Bytes,
    source: Bytes,
    is_read_only: bool,
}

impl Functions {
    pub(crate) fn get(&self, node: &dyn NodeView) -> Result<Arc<Registry>, ErrorReply> {
        let mut cached = lock(&self.registry);
        if let Some(cluster) =
            node.cluster().filter(|cluster| cluster.metadata.version() > cached.version)
        {
            let libraries = FunctionLibrary::all(&cluster.metadata.settings)
                .map_err(|error| ErrorReply::err(format!("{error}; nothing was executed")))?;
            *cached = Arc::new(Registry::new(cluster.metadata.version(), libraries));
        }
        Ok(Arc::clone(&cached))
    }

    /// Shows the libraries to [`Broadcasts`].
    pub(crate) fn note_libraries(&self, node: &dyn NodeView) {
        let Some(registry) = self.get(node).ok().filter(|_| node.cluster().is_some()) else {
            return;
        };
        let names = registry.libraries.iter().map(|library| &*library.name);
        lock(&self.broadcasts).observe(registry.version, names, node.now().mono);
    }
}

impl Registry {
    fn new(version: u64, libraries: Vec<FunctionLibrary>) -> Registry {
        let mut callees = BTreeMap::new();
        for FunctionLibrary { source, functions, .. } in &libraries {
            let sha = kvorum_script::sha1(source);
            for function in functions {
                let id = [sha.as_bytes(), &function.name].concat().into();
                callees.insert(
                    function.name.to_ascii_lowercase(),
                    Callee { id, source: source.clone(), is_read_only: function.is_read_only() },
                );
            }
        }
        Registry { version, libraries, callees }
    }

    pub(crate) fn source_bytes(&self) -> usize {
        self.libraries.iter().map(|library| library.source.len()).sum()
    }

    /// Makes a transaction call the current version of its functions. Returns false if one is gone, or
    /// would need other permissions.
    pub(crate) fn rebind(&self, txn: &mut Txn) -> bool {
        for step in &mut txn.then {
            let Action::Command(command) = &mut step.action else { continue };
            if !command.is_function() {
                continue;
            }
            let command = Arc::make_mut(command);
            let Some(id) = command.args.get_mut(1) else { return false };
            let callee = id.get(SHA_DIGITS..).and_then(|name| self.callee(name));
            let Some(callee) = callee.filter(|callee| callee.is_read_only != command.writes) else {
                return false;
            };
            *id = callee.id.clone();
            if let Some(source) = &mut command.script {
                *source = callee.source.clone();
            }
        }
        true
    }

    pub(crate) fn is_read_only(&self, function: &[u8]) -> bool {
        self.callee(function).is_some_and(|callee| callee.is_read_only)
    }

    fn callee(&self, name: &[u8]) -> Option<&Callee> {
        self.callees.get(&name.to_ascii_lowercase())
    }
}

/// Whether a command must see the committed libraries, and not only this node's copy.
pub(crate) fn needs_metadata(
    command: &Command,
    args: &[Arg],
    server: &Server,
    node: &dyn NodeView,
) -> bool {
    let is_known = |name: &Arg| {
        server.functions.get(node).is_ok_and(|all| all.callee(name.as_slice()).is_some())
    };
    match command.name {
        "function|list" | "function|dump" | "function|flush" => node.cluster().is_some(),
        "fcall" | "fcall_ro" => node.cluster().is_some() && !args.get(1).is_none_or(is_known),
        _ => false,
    }
}

/// The libraries, for a command that [needs the metadata](needs_metadata).
fn committed(call: &Call<'_, '_>) -> Result<Arc<Registry>, ErrorReply> {
    call.calls.check_unassigned()?;
    call.server.functions.get(call.calls.node())
}

/// Plans `FCALL function numkeys [key …] [arg …]` or FCALL_RO.
pub(crate) fn plan(mut args: Vec<Bytes>, call: &Call<'_, '_>) -> Result<Plan, ErrorReply> {
    let [name, function, count, rest @ ..] = &mut *args else {
        return Err(ErrorReply::arity(call.command.name));
    };
    let registry = call.server.functions.get(call.calls.node())?;
    let Some(callee) = registry.callee(function) else {
        return committed(call).and(Err(ErrorReply::err("Function not found")));
    };
    check_key_count(
        parse_integer(count).ok_or_else(|| ErrorReply::err("Bad number of keys provided"))?,
        rest.len(),
    )?;
    if callee.is_read_only {
        *name = "fcall_ro".into();
    } else if !call.command.writes() {
        return Err(ErrorReply::err(
            "Can not execute a script with write flag using *_ro command.",
        ));
    }
    *function = callee.id.clone();
    let spec = kvorum_commands::find(&args).ok_or_else(ErrorReply::incomplete)?;
    let mut command = spec.command(args, call.max_value)?;
    command.script = Some(callee.source.clone());
    Ok(Plan::command(command))
}

/// `FUNCTION LOAD [REPLACE] source`
pub(crate) fn load(call: &mut Call<'_, '_>) -> Handled {
    let (source, options) = call.args_from(2).split_last().ok_or_else(ErrorReply::syntax)?;
    if let Some(option) = options.iter().find(|option| !option.is("REPLACE")) {
        return Err(ErrorReply::err(format!("Unknown option given: {:.128}", option.text())));
    }
    let limit = FunctionLibrary::MAX_BYTES;
    if source.len() > limit {
        return Err(ErrorReply::err(format!(
            "a library has at most {limit} bytes; nothing was executed"
        )));
    }
    let replace = !options.is_empty();
    install(call, vec![source.clone().take()], replace, false)
}

/// `FUNCTION RESTORE payload [APPEND | REPLACE | FLUSH]`
pub(crate) fn restore(call: &mut Call<'_, '_>) -> Handled {
    let (replace, flush) = match call.args_from(3) {
        [] => (false, false),
        [word] if ["APPEND", "REPLACE", "FLUSH"].iter().any(|policy| word.is(policy)) => {
            (word.is("REPLACE"), word.is("FLUSH"))
        }
        [_] => {
            return Err(ErrorReply::err(
                "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(too_many_arguments(call)),
    };
    let sources = kvorum_rdb::decode_libraries(call.arg(2), FunctionLibrary::MAX_BYTES);
    install(call, sources.map_err(|error| ErrorReply::err(error.to_string()))?, replace, flush)
}

/// `FUNCTION DELETE library`
pub(crate) fn delete(call: &mut Call<'_, '_>) -> Handled {
    let name = String::from_utf8_lossy(call.arg(2)).into_owned();
    let may_repeat = lock(&call.server.functions.broadcasts).awaits_deletion(&name);
    let deleted = change(call, FunctionChange::Delete(name.clone()));
    let task = async move {
        match deleted.await {
            Err(error) if may_repeat && error == ErrorReply::err(FunctionChange::NOT_FOUND) => {
                Ok(Frame::OK)
            }
            outcome => outcome,
        }
    };
    Ok(offload(call, task, move |finish| {
        accept([name], false, finish);
    }))
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(crate) fn flush(call: &mut Call<'_, '_>) -> Handled {
    match call.args_from(2) {
        [] => {}
        [word] if word.is("ASYNC") || word.is("SYNC") => {}
        [_] => return Err(ErrorReply::err("FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => return Err(too_many_arguments(call)),
    }
    if committed(call)?.libraries.is_empty() {
        accept_flush(call.server, call.calls.node());
        call.simple("OK")
    } else {
        let task = change(call, FunctionChange::Flush);
        Ok(offload(call, task, |finish| accept_flush(finish.server, finish.node)))
    }
}

/// `FUNCTION DUMP`
pub(crate) fn dump(call: &mut Call<'_, '_>) -> Handled {
    let registry = committed(call)?;
    call.frame(&Frame::Bulk(kvorum_rdb::encode_libraries(
        registry.libraries.iter().map(|library| &library.source),
    )))
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let mut with_code = false;
    let mut pattern = None;
    let mut words = call.args_from(2).iter();
    while let Some(word) = words.next() {
        if word.is("WITHCODE") && !with_code {
            with_code = true;
        } else if word.is("LIBRARYNAME") && pattern.is_none() {
            let given = words
                .next()
                .ok_or_else(|| ErrorReply::err("library name argument was not given"))?;
            kvorum_core::limits::check_key_len(given.as_slice())?;
            pattern = Some(given.as_slice().to_ascii_lowercase());
        } else {
            return Err(ErrorReply::err(format!("Unknown argument {:.128}", word.text())));
        }
    }
    let registry = committed(call)?;
    let matches = |library: &&FunctionLibrary| {
        pattern.as_ref().is_none_or(|pattern| {
            glob::matches(pattern, library.name.to_ascii_lowercase().as_bytes())
        })
    };
    let rows = registry.libraries.iter().filter(matches).map(|library| {
        let fields = [
            ("library_name", Frame::Bulk(library.name.clone().into())),
            ("engine", Frame::text("LUA")),
            ("functions", Frame::Array(library.functions.iter().map(describe).collect())),
        ];
        map(fields
            .into_iter()
            .chain(with_code.then(|| ("library_code", Frame::Bulk(library.source.clone())))))
    });
    call.frame(&Frame::Array(rows.collect()))
}

/// `FUNCTION STATS`. No function ever keeps a node from answering, so none is reported as running.
pub(crate) fn stats(call: &mut Call<'_, '_>) -> Handled {
    let registry = call.server.functions.get(call.calls.node())?;
    let counts = map([
        ("libraries_count", Frame::count(registry.libraries.len())),
        ("functions_count", Frame::count(registry.callees.len())),
    ]);
    call.frame(&map([("running_script", Frame::Null), ("engines", map([("LUA", counts)]))]))
}

/// Runs the bodies of libraries on another thread, and stores them.
fn install(call: &mut Call<'_, '_>, sources: Vec<Bytes>, replace: bool, flush: bool) -> Handled {
    let node = call.calls.node().detach().ok_or_else(layout_unknown)?;
    let returns_name = call.command.name == "function|load";
    call.calls.principal.note_administration(call.command.name);
    // Of two faults, Redis reports that the name is taken.
    let registry = call.server.functions.get(call.calls.node())?;
    let header = sources.first().and_then(|source| source.split(|byte| *byte == b'\n').next());
    let name = header
        .unwrap_or_default()
        .strip_prefix(b"#!lua name=")
        .filter(|_| returns_name && !replace);
    let taken = registry
        .libraries
        .iter()
        .find(|one| Some(one.name.as_bytes()) == name)
        .map(|one| format!("Library '{}' already exists", one.name));
    let awaited_fence = Arc::clone(&call.server.functions.awaited_fence);
    let is_broadcast = call.server.is_cluster() && !replace && !flush;
    let known = lock(&call.server.functions.broadcasts).known();
    let names = Arc::new(OnceLock::new());
    let loaded_names = Arc::clone(&names);
    let task = async move {
        let load = || {
            let libraries: Vec<_> =
                sources.into_iter().map(kvorum_script::load_library).collect::<Result<_, _>>()?;
            let with_variables =
                libraries.iter().filter(|one| kvorum_script::has_variables(&one.source));
            let names = with_variables.map(|one| one.name.clone()).collect();
            Ok((libraries, names))
        };
        let loaded =
            tokio::task::spawn_blocking(load).await.map_err(|_| ErrorReply::incomplete())?;
        let (libraries, with_variables) =
            loaded.map_err(|text| ErrorReply::err(taken.unwrap_or(text)))?;
        let names =
            names.get_or_init(|| Vec::from_iter(libraries.iter().map(|it| it.name.clone())));
        let may_repeat = is_broadcast && !names.iter().any(|name| known.contains(name));
        let reply = libraries
            .first()
            .filter(|_| returns_name)
            .map_or(Frame::OK, |library| Frame::Bulk(library.name.clone().into()));
        let change =
            FunctionChange::Load { libraries: libraries.clone(), replace, flush, with_variables };
        let plan = node.administer(kvorum_control::Command::Functions(change), false);
        match commit(plan, Some(Arc::clone(&node)), replace || flush, &awaited_fence).await {
            Ok(()) => {}
            // Cluster clients send it to every master, and fail if one refuses.
            Err(_) if may_repeat && are_loaded(&*node, &libraries).await => {
                propagate(&*node).await;
            }
            Err(error) if returns_name => return Err(error),
            // FUNCTION RESTORE names a library without quotes.
            Err(error) => {
                return Err(ErrorReply { text: error.text.replace('\'', "").into(), ..error });
            }
        }
        Ok(reply)
    };
    Ok(offload(call, task, move |finish| {
        if flush {
            accept_flush(finish.server, finish.node);
        }
        accept(loaded_names.get().into_iter().flatten().cloned(), true, finish);
    }))
}

/// Notes that this port has accepted the loading or deletion of libraries.
fn accept(names: impl IntoIterator<Item = String>, exists: bool, finish: &Finish<'_>) {
    if finish.server.is_cluster() {
        let functions = &finish.server.functions;
        functions.note_libraries(finish.node);
        names.into_iter().for_each(|name| lock(&functions.broadcasts).accept(name, exists));
    }
}

/// Notes that this port has accepted the deletion of all libraries.
fn accept_flush(server: &Server, node: &dyn NodeView) {
    if server.is_cluster() {
        server.functions.note_libraries(node);
        lock(&server.functions.broadcasts).accept_flush();
    }
}

fn change(
    call: &mut Call<'_, '_>,
    change: FunctionChange,
) -> impl Future<Output = Result<Frame, ErrorReply>> + use<> {
    call.calls.principal.note_administration(call.command.name);
    let plan = call.calls.node().administer(kvorum_control::Command::Functions(change), false);
    let node = call.calls.node().detach();
    let awaited_fence = Arc::clone(&call.server.functions.awaited_fence);
    async move { commit(plan, node, true, &awaited_fence).await.map(|()| Frame::OK) }
}

/// Whether the committed metadata has exactly these libraries.
async fn are_loaded(node: &(dyn NodeView + Send + Sync), libraries: &[FunctionLibrary]) -> bool {
    let nothing = FunctionChange::Load {
        libraries: Vec::new(),
        replace: false,
        flush: false,
        with_variables: Vec::new(),
    };
    let plan = node.administer(kvorum_control::Command::Functions(nothing), true).await;
    plan.is_ok_and(|plan| {
        let mut settings = libraries.iter().map(FunctionLibrary::to_setting);
        settings.all(|(name, value)| plan.metadata.settings.get(&name) == Some(&value))
    })
}

async fn commit(
    plan: PendingPlan,
    node: Option<Arc<dyn NodeView + Send + Sync>>,
    may_replace: bool,
    awaited_fence: &AtomicU64,
) -> Result<(), ErrorReply> {
    let plan = plan.await.map_err(|error| match error {
        Error::Invalid(text) => ErrorReply::err(text),
        error => error.into(),
    })?;
    if let Some(node) = node {
        // Applications load the same code again whenever they start, which raises no new fence
        // unless it has variables.
        let version = Fence::Functions.version(&plan.metadata);
        if may_replace && version != awaited_fence.load(Ordering::Relaxed) {
            await_fences(&*node, &[Fence::Functions]).await?;
            awaited_fence.store(version, Ordering::Relaxed);
        } else {
            propagate(&*node).await;
        }
    }
    Ok(())
}

fn describe(function: &FunctionInfo) -> Frame {
    let flags = (0..).zip(FunctionInfo::FLAGS).filter(|(bit, _)| function.flags >> bit & 1 == 1);
    map([
        ("name", Frame::Bulk(function.name.clone())),
        ("description", Frame::optional(function.description.clone())),
        ("flags", Frame::Set(flags.map(|(_, name)| Frame::simple(name)).collect())),
    ])
}

fn too_many_arguments(call: &Call<'_, '_>) -> ErrorReply {
    let name = call.arg(1).escape_ascii();
    ErrorReply::err(format!(
        "unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP."
    ))
}

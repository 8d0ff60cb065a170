//! Node startup: opens the store, binds the listeners and spawns the shard thread.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, AtomicUsize};
use std::sync::{Arc, OnceLock, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_cluster::bootstrap::Membership;
use kvorum_cluster::gateway;
use kvorum_control::Policy;
use kvorum_core::Error;
use kvorum_driver::{Config, local};
use kvorum_engines::{Fjall, Redb, Sqlite};
use kvorum_shard::Broker;
use kvorum_storage::{EngineKind, MemDisk, OpenEngine, OpenError, RealDisk, Recovery, Seed, Store};
use kvorum_tls::ListenerKind;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_local;

use crate::announcement::Announcement;
use crate::batcher::Batcher;
use crate::callers::Driver;
use crate::client_buffers::BufferShare;
use crate::clock::Clock;
use crate::controller::{Controller, Discovery};
use crate::guard::Guard;
use crate::handle::{self, Ending, Node, QUEUED_BATCHES, Shared};
use crate::inbox::{Arrival, Control, Inbox};
use crate::incoming::Incoming;
use crate::io_threads::IoThreads;
use crate::join;
use crate::options::{Convergence, Options, ProofSync, STORE_DIRECTORY};
use crate::peer::{self, Links, LocalNode};
use crate::protocol::Protocol;
use crate::shard_loop::ShardLoop;
use crate::start_error::{Refusal, Remedy, StartError};
use crate::status::{Serving, Status};
use crate::watchdog::Watchdog;
use crate::{listener, removal};

/// The exit code after a fatal error of the disk (`EX_IOERR` of sysexits.h).
const EXIT_IO: i32 = 74;
/// The directory of an engine with files of its own.
const INDEX_DIRECTORY: &str = "index";

/// How long the directory may be in use: a process that was killed lets go of it when its last write
/// has ended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often is looked whether it has.
const LOCK_POLL: Duration = Duration::from_millis(50);

type Ready = oneshot::Sender<Result<Node, StartError>>;
type Protocols = Vec<(SocketAddr, Box<dyn Protocol>)>;

impl Node {
    /// Starts a node: opens its store, binds its listeners, looks for its peers. Returns when
    /// the listeners are bound; [`Node::status`] tells when it serves.
    ///
    /// # Errors
    /// [`StartError`] in one sentence.
    pub async fn start(
        options: Options,
        protocols: Vec<(SocketAddr, Box<dyn Protocol>)>,
    ) -> Result<Node, StartError> {
        let (ready, started) = oneshot::channel();
        let (end, ended) = watch::channel(None);
        let body = move || {
            let ending = shard_thread(options, protocols, ended, ready);
            // The store is closed by now: its directory may be opened again.
            end.send_replace(Some(ending));
        };
        let thread = thread::Builder::new().name("kvorum-shard".to_owned()).spawn(body);
        thread.map_err(|error| StartError::Failed(format!("cannot start a thread: {error}")))?;
        let ended_early =
            |_| StartError::Failed("the shard thread ended while starting".to_owned());
        started.await.map_err(ended_early)?
    }
}

fn shard_thread(
    options: Options,
    protocols: Protocols,
    ended: watch::Receiver<Option<Ending>>,
    ready: Ready,
) -> Ending {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            let error = StartError::Failed(format!("cannot start a runtime: {error}"));
            // Nobody waits any more: there is nobody to tell.
            let _ = ready.send(Err(error.clone()));
            return Err(error);
        }
    };
    runtime.block_on(async move {
        let mut ready = Some(ready);
        let shard_loop = match prepare(options, protocols, ended, &mut ready).await {
            Ok(Some(shard_loop)) => shard_loop,
            Ok(None) => return Ok(()),
            Err(error) => {
                report(&mut ready, Err(error.clone()));
                return Err(error);
            }
        };
        shard_loop.run().await.unwrap_or_else(|fatal| {
            tracing::error!("{fatal}");
            std::process::exit(EXIT_IO);
        })
    })
}

/// Lets [`Node::start`] return, unless it has. False if its caller is gone.
fn report(ready: &mut Option<Ready>, result: Result<Node, StartError>) -> bool {
    ready.take().is_none_or(|ready| ready.send(result).is_ok())
}

/// Opens the store, binds the listeners, joins a cluster if told to, and starts the tasks of the
/// shard thread. `None` if the node was stopped meanwhile.
async fn prepare(
    mut options: Options,
    protocols: Protocols,
    ended: watch::Receiver<Option<Ending>>,
    ready: &mut Option<Ready>,
) -> Result<Option<ShardLoop>, StartError> {
    let process = crate::random::random().map_err(StartError::Failed)?;
    let (mut store, recovery) = open_store(&options).await?;
    let membership = local::membership(&mut store);
    // A membership that could not be read looks like one that never was, or like a foreign one.
    store.check_reads().map_err(|error| StartError::Failed(error.to_string()))?;
    choose_id(&mut options, membership.as_ref(), process);
    let peer_listener = bind("peer", options.peer_listen).await?;
    let peer_address = address_of(&peer_listener)?;
    let socket = bind_gossip(options.gossip_listen).await?;
    let gossip_port = socket.local_addr().map_or(0, |address| address.port());
    let (commands, mut taken) = mpsc::channel(QUEUED_BATCHES);
    let shared = share(&options, commands, peer_address, ended);
    // A node that waits for its seeds needs its master key too, and `key status` must say so.
    shared.publish(Status { encryption: store.key_status(), ..Status::clone(&shared.status()) });
    if let Ok(Some(stored)) = local::metadata(&mut store) {
        shared.publish_metadata(&stored);
    }
    let node = Node::new(Arc::clone(&shared));
    let clock = shared.clock;
    let guard = shared.guard.clone();
    let listeners = bind_all(protocols, &options, &node).await?;
    let mut joined = None;
    if !options.gateway && !options.join.is_empty() {
        // Health probes and signals are answered while the seeds are down.
        if !report(ready, Ok(node.clone())) {
            return Ok(None);
        }
        let request = join::request(&options, process, recovery.log_id, membership);
        let ourselves = announcement(&options, peer_address.port(), gossip_port);
        joined = tokio::select! {
            joined = join::run(&options, ourselves, request, |why| show_wait(&shared, why)) => joined?,
            () = reject_until_stopped(&mut taken) => return Ok(None),
        };
    }
    if let Some(joined) = &joined {
        join::assume_id(&mut options, joined.response.node);
        let status = handle::first_status(&options, shared.status().started_s);
        shared.publish(Status { encryption: store.key_status(), ..status });
    }
    let bootstrap = Discovery::open(&options, process, &recovery, &mut store, joined, clock.mono());
    store.check_reads().map_err(|error| StartError::Failed(error.to_string()))?;
    let bootstrap = bootstrap?;
    let inbox = Rc::new(Inbox::default());
    spawn_local(Rc::clone(&inbox).forward_commands(taken));
    spawn_local(Rc::clone(&inbox).generate_ticks(clock));
    let broker = shared.broker.clone();
    spawn_local(crate::notifier::run(node.clone(), broker.clone()));
    let no_thread = |error| StartError::Failed(format!("cannot start a thread: {error}"));
    let io_threads = IoThreads::start(&options, &node, &broker, &inbox).await.map_err(no_thread)?;
    for (incoming, protocol) in listeners {
        if let Some(background) = protocol.background() {
            spawn_local(crate::background::run(background, node.clone(), broker.clone()));
        }
        listener::start(incoming, protocol, io_threads.handles());
    }
    let us = LocalNode::of(&options, process);
    let links =
        Rc::new(Links::new(us, guard.clone(), options.cuts.clone(), clock, Rc::clone(&inbox)));
    let incoming = Incoming::new("peer", peer_listener, options.max_connections, b"")
        .within(&options.connection_budget);
    spawn_local(peer::listen(incoming.guarded(&guard, ListenerKind::Peers), Rc::clone(&links)));
    let ourselves = announcement(&options, peer_address.port(), gossip_port);
    let mut config = driver_config(&options, process, &bootstrap);
    config.shard.cross_slot = shared.cross_slot.clone();
    let driver = Driver::new(config, store, broker);
    let controller =
        Controller::start(&options, &shared, &inbox, &links, bootstrap, ourselves, socket);
    let shard_loop = ShardLoop::new(&options, shared, inbox, io_threads, links, driver, controller)
        .map_err(no_thread)?;
    Ok(report(ready, Ok(node)).then_some(shard_loop))
}

fn driver_config(options: &Options, process: u64, bootstrap: &Discovery) -> Config {
    Config {
        shard: shard_options(options, process),
        info: bootstrap.info(),
        policy: Policy {
            evict_after: options.evict_after,
            replication_factor: options.replication_factor,
        },
        segment_bytes: options.segment_bytes,
        index_in_memory: options.engine == EngineKind::Log,
        always_proves: options.sync_durable_lsn == ProofSync::Always,
        mutation: None,
    }
}

/// Room for two requests with the largest answer.
const MIN_PENDING_BYTES: usize = kvorum_core::limits::MAX_TXN_ANSWER * 5 / 2;

fn shard_options(node: &Options, seed: u64) -> kvorum_shard::Options {
    let mut options = kvorum_shard::Options { seed, ..kvorum_shard::Options::new(node.id) };
    let Convergence { hinted_handoff, anti_entropy_interval, gc_lag, gc_interval } =
        node.convergence;
    let leaderless = &mut options.leaderless;
    (leaderless.hints, leaderless.gc_lag, leaderless.gc_interval) =
        (hinted_handoff, gc_lag, gc_interval);
    options.stopwatch = Some(crate::clock::stopwatch);
    options.max_value = node.max_value;
    options.page_sizes = match node.tiny_pages {
        true => kvorum_shard::PageSizes::TINY,
        false => kvorum_shard::PageSizes::within(node.max_value),
    };
    options.request_memory = node.request_memory.clone();
    // A write is held several times on its way to the log, which a small container has no room for.
    if let Some(bytes) = node.request_memory.bytes() {
        options.max_pending_bytes = (bytes / 8).clamp(MIN_PENDING_BYTES, options.max_pending_bytes);
    }
    options.raft.script_time_limit = node.script_time_limit;
    options.raft.history_bytes = usize::try_from(node.history_bytes).unwrap_or(usize::MAX);
    options.anti_entropy_interval = anti_entropy_interval;
    options.background.ceiling = node.background_bytes_per_second;
    options.background.floor = options.background.floor.min(options.background.ceiling);
    options
}

fn share(
    options: &Options,
    commands: mpsc::Sender<Arrival>,
    peer_address: SocketAddr,
    ended: watch::Receiver<Option<Ending>>,
) -> Arc<Shared> {
    let clock = Clock::start();
    Arc::new(Shared {
        broker: Broker::default(),
        cross_slot: kvorum_core::CrossSlotLog::default(),
        pause: Default::default(),
        cuts: options.cuts.clone(),
        clock,
        batcher: Batcher::new(commands.clone(), options.request_memory.clone()),
        commands,
        watchdog: Watchdog::default(),
        time_base: AtomicI64::new(0),
        status: RwLock::new(Arc::new(handle::first_status(options, clock.now().wall_ms / 1000))),
        cluster: RwLock::new(None),
        cluster_generation: AtomicUsize::new(0),
        metadata: watch::Sender::new(None),
        observer: options.observer.clone(),
        join_audit: OnceLock::new(),
        max_value: options.max_value,
        request_memory: options.request_memory.clone(),
        client_buffers: BufferShare::new(options.client_buffer_bytes),
        max_connections: options.max_connections,
        peer_address,
        master_key: options.master_key.clone(),
        guard: Guard::of(options),
        tracer: options.tracer.clone(),
        ended,
    })
}

/// A gateway draws its id, and a node that has joined keeps the one that it was assigned.
fn choose_id(options: &mut Options, membership: Option<&Membership>, process: u64) {
    if options.gateway {
        options.id = gateway::id_of(process);
    } else if let Some(own) = membership
        && options.id_is_default
        && (own.bootstrapped.log_of(own.node).is_none() || !options.join.is_empty())
    {
        join::assume_id(options, own.node);
    }
}

fn show_wait(shared: &Shared, reason: String) {
    tracing::warn!("{reason}");
    shared.publish(Status { serving: Serving::No(reason), ..Status::clone(&shared.status()) });
}

/// Stands in for the shard loop during a join. A dropped command fails as not executed.
async fn reject_until_stopped(commands: &mut mpsc::Receiver<Arrival>) {
    let error = || Error::NotServing("joining the cluster".into());
    while let Some(command) = commands.recv().await {
        match command {
            Arrival::Control(Control::Stop) => return,
            Arrival::Control(Control::Admin { answer, .. }) => drop(answer.send(Err(error()))),
            Arrival::Batches(batches) => batches.into_iter().for_each(|one| one.refuse(&error())),
            _ => {}
        }
    }
}

/// Where a listener was really bound.
fn address_of(listener: &TcpListener) -> Result<SocketAddr, StartError> {
    listener.local_addr().map_err(|error| StartError::Failed(error.to_string()))
}

/// This node's announcement, without its bootstrap state.
fn announcement(options: &Options, peer_port: u16, gossip_port: u16) -> Announcement {
    let mut advertised = options.advertised.clone();
    if advertised.peer_port == 0 {
        advertised.peer_port = peer_port;
    }
    if advertised.gossip_port == 0 {
        advertised.gossip_port = gossip_port;
    }
    let proofs = options.secrets().map(|secrets| secrets.name_proofs(&options.name));
    Announcement {
        name: options.name.clone(),
        secret_proofs: options.tls.is_some().then(|| proofs.unwrap_or_default()),
        advertised,
        feature_levels: options.feature_levels,
        body: Bytes::new(),
    }
}

/// Why there is no data directory. A path that leads nowhere, or where nothing may be written, is
/// a mistake in the configuration; anything else may pass.
fn cannot_open(path: &Path, error: &io::Error) -> StartError {
    let text = format!("cannot open {}: {error}", path.display());
    match error.kind() {
        ErrorKind::NotFound
        | ErrorKind::NotADirectory
        | ErrorKind::AlreadyExists
        | ErrorKind::PermissionDenied
        | ErrorKind::Unsupported
        | ErrorKind::ReadOnlyFilesystem => StartError::refused(text),
        _ => StartError::Failed(text),
    }
}

/// Draws what a store makes its ids and keys of.
fn draw_seed() -> Result<Seed, StartError> {
    let mut seed = Seed { bytes: [0; 32] };
    getrandom::fill(&mut seed.bytes)
        .map_err(|error| StartError::Failed(format!("cannot draw a random number: {error}")))?;
    Ok(seed)
}

/// The store of a gateway: a little memory, for the few notes that every node makes.
fn open_in_memory() -> Result<(Store, Recovery), StartError> {
    let options = kvorum_storage::Options {
        segment_bytes: 1 << 20,
        max_value: 64 << 10,
        scrub_bytes_per_second: 0,
        ..kvorum_storage::Options::default()
    };
    let store = Store::open(Arc::new(MemDisk::default()), options, draw_seed()?);
    store.map_err(|error| StartError::Failed(error.to_string()))
}

/// The engine that holds the index, if memory does not, and how much memory is left for what has
/// changed in it: the other half is for what was read of it.
fn engine(options: &Options) -> (Option<Arc<dyn OpenEngine>>, u64) {
    let path = options.data_dir.join(INDEX_DIRECTORY);
    let half = options.index_limit_bytes / 2;
    let cache_bytes = usize::try_from(half).unwrap_or(usize::MAX);
    let engine: Arc<dyn OpenEngine> = match options.engine {
        EngineKind::Log => return (None, options.index_limit_bytes),
        EngineKind::Redb => Arc::new(Redb { cache_bytes }),
        EngineKind::Fjall => Arc::new(Fjall { path, cache_bytes: half }),
        EngineKind::Sqlite => Arc::new(Sqlite { path, cache_bytes }),
    };
    (Some(engine), options.index_limit_bytes - half)
}

/// Runs `work` once per core, on at most eight.
fn on_all_cores(work: &(dyn Fn() + Sync)) {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 1..cores.min(8) {
            // The others do the share of a thread that cannot be spawned.
            let _ = thread::Builder::new().name("kvorum-load".into()).spawn_scoped(scope, work);
        }
        work();
    });
}

/// Opens the store.
async fn open_store(options: &Options) -> Result<(Store, Recovery), StartError> {
    if options.gateway {
        return open_in_memory();
    }
    removal::check(&options.data_dir)?;
    let path = options.data_dir.join(STORE_DIRECTORY);
    let master_keys = match &options.master_key {
        Some(source) => source.read().await.map_err(StartError::refused)?,
        None => Vec::new(),
    };
    let looked = match (&options.master_key, master_keys.first()) {
        (Some(source), Some(key)) => format!("{source} gives {}", key.id()),
        _ => "none of master_key_file, master_key and master_key_command is set".to_owned(),
    };
    let disk = RealDisk::open(&path).map_err(|error| cannot_open(&path, &error))?;
    crate::private_files::protect_data(&options.data_dir);
    if disk.copies_on_write() && options.max_disk_bytes == 0 {
        tracing::warn!(
            "{} is on a copy-on-write file system, where the node exits if the disk becomes full; \
             set max_disk to well below the free space",
            path.display()
        );
    }
    let segment_bytes = u32::try_from(options.segment_bytes);
    let (engine, index_limit_bytes) = engine(options);
    let store_options = kvorum_storage::Options {
        segment_bytes: segment_bytes
            .map_err(|_| StartError::refused("segment_bytes is above 1 GiB"))?,
        max_value: options.max_value,
        index_limit_bytes,
        value_cache_bytes: options.value_cache_bytes,
        engine,
        max_disk_bytes: options.max_disk_bytes,
        scrub_bytes_per_second: options.scrub_bytes_per_second,
        sync_durable_lsn: options.sync_durable_lsn != ProofSync::Never,
        master_keys,
        check_format: local::check_format,
        parallel: kvorum_storage::Parallel(on_all_cores),
        ..kvorum_storage::Options::default()
    };
    let disk = Arc::new(disk);
    let mut opened = Store::open(disk.clone(), store_options.clone(), draw_seed()?);
    if matches!(opened, Err(OpenError::Locked)) {
        tracing::info!("{} is locked by another process: waiting for it to exit", path.display());
    }
    let began = Instant::now();
    while let (Err(OpenError::Locked), true) = (&opened, began.elapsed() < LOCK_TIMEOUT) {
        tokio::time::sleep(LOCK_POLL).await;
        opened = Store::open(disk.clone(), store_options.clone(), draw_seed()?);
    }
    opened.map_err(|error| {
        let text = format!("{}: {error}", path.display());
        match error {
            OpenError::MasterKey { .. } => StartError::refused(format!("{text}; {looked}")),
            OpenError::Locked => {
                let running = Refusal::in_use(&options.data_dir, &text);
                StartError::Refused(running.unwrap_or_else(|| text.into()))
            }
            OpenError::OtherEngine { found, .. } => {
                let own = Remedy::set("keep the engine that it has", "engine", &found);
                StartError::Refused(Refusal::from(text).with(own))
            }
            OpenError::Foreign(_)
            | OpenError::Keyring(_)
            | OpenError::Format(_)
            | OpenError::Options(_) => StartError::refused(text),
            OpenError::NoSpace { .. } | OpenError::Io { .. } => StartError::Failed(text),
        }
    })
}

/// Binds the listeners of the protocols that run on the shard thread.
async fn bind_all(
    protocols: Protocols,
    options: &Options,
    node: &Node,
) -> Result<Vec<(Incoming, Box<dyn Protocol>)>, StartError> {
    let mut listeners = Vec::new();
    for (address, protocol) in protocols {
        let listener = bind(protocol.name(), address).await?;
        let name = protocol.name();
        let refusal = protocol.refusal();
        let incoming = Incoming::new(name, listener, options.max_connections, refusal)
            .counting(protocol.refusal_count())
            .within(&options.connection_budget);
        let incoming = incoming.per_address(options.max_connections_per_address);
        let incoming = incoming.guarded(node.guard(), ListenerKind::Redis);
        listeners.push((incoming, protocol));
    }
    Ok(listeners)
}

/// Binds a listener. An address that is taken is a matter of configuration.
async fn bind(what: &str, address: SocketAddr) -> Result<TcpListener, StartError> {
    let refused = |error| format!("cannot listen on {address} ({what}): {error}");
    TcpListener::bind(address).await.map_err(|error| StartError::refused(refused(error)))
}

/// Binds the socket of the gossip. An address that is taken is a matter of configuration.
async fn bind_gossip(address: SocketAddr) -> Result<UdpSocket, StartError> {
    let refused = |error| format!("cannot receive datagrams on {address} (gossip): {error}");
    UdpSocket::bind(address).await.map_err(|error| StartError::refused(refused(error)))
}

//! The `redis` table.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use kvorum_core::{Frame, shortest_double};
use mlua::{Error, Lua, LuaString, Result, Scope, Table, Value};

use crate::meter::Meter;
use crate::native::{Call, Library, c_string, number};
use crate::{Aborted, Host, failure, reply};

const CONSTANTS: [(&str, i32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_04_00),
];

/// The functions that use the host.
const HOSTED: [(&str, HostedBody); 3] = [
    ("call", |redis, call, host| redis.command(call, host, true)),
    ("pcall", |redis, call, host| redis.command(call, host, false)),
    ("acl_check_cmd", |_, call, host| acl_check_cmd(call, host)),
];

type HostedBody = fn(&Redis, &Call<'_>, &mut dyn Host) -> Result<Value>;

/// The table, and the protocol version that the script has chosen.
pub struct Redis {
    table: Table,
    /// The names of [`HOSTED`], which every run needs.
    names: Vec<LuaString>,
    resp3: Arc<AtomicBool>,
}

impl Redis {
    /// Adds all that needs no host.
    pub fn install(lua: &Lua, library: &Library<'_>) -> Result<Redis> {
        let table = library.table().clone();
        let resp3 = Arc::new(AtomicBool::new(false));
        CONSTANTS.into_iter().try_for_each(|(name, value)| table.raw_set(name, value))?;
        table.raw_set("REDIS_VERSION", "7.4.0")?;
        library.add("sha1hex", sha1hex)?;
        library.add("error_reply", error_reply)?;
        library.add("status_reply", status_reply)?;
        library.add("replicate_commands", |_| Ok(Value::Boolean(true)))?;
        library.add("breakpoint", |_| Ok(Value::Boolean(false)))?;
        library.add_multi("debug", |_| Ok(Vec::new()))?;
        library.add_multi("log", log)?;
        library.add_multi("set_repl", set_repl)?;
        let chosen = Arc::clone(&resp3);
        library.add_multi("setresp", move |call| setresp(call, &chosen))?;
        let names =
            HOSTED.iter().map(|(name, _)| lua.create_string(name)).collect::<Result<_>>()?;
        Ok(Redis { table, names, resp3 })
    }

    /// Begins a run: adds the functions that use the host, which work until the scope ends.
    pub fn connect<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        meter: &'scope Arc<Meter>,
        host: &'scope RefCell<&mut dyn Host>,
    ) -> Result<()> {
        self.resp3.store(false, Relaxed);
        for ((name, body), key) in HOSTED.into_iter().zip(&self.names) {
            let function = scope.create_function(move |lua, args| {
                Call::new(lua, meter, name, args).run(|call| body(self, call, *host.borrow_mut()))
            })?;
            self.table.raw_set(key, function)?;
        }
        Ok(())
    }

    /// Whether the script has called `redis.setresp(3)`.
    pub fn resp3(&self) -> bool {
        self.resp3.load(Relaxed)
    }

    fn command(&self, call: &Call<'_>, host: &mut dyn Host, raise: bool) -> Result<Value> {
        let frame = match arguments(call)? {
            Ok(args) => host.call(args).ok_or_else(|| call.meter.abort(Aborted::ByHost))?,
            Err(text) => Frame::Error(text.into()),
        };
        // A command may take any time.
        call.meter.check_time(256)?;
        match frame {
            Frame::Error(text) if raise => Err(failure::reply(reply::with_code(&text))),
            frame => reply::to_lua(call, self.resp3(), &frame),
        }
    }
}

/// The command in a call's arguments, or an error reply.
fn arguments(call: &Call<'_>) -> Result<std::result::Result<Vec<Bytes>, &'static str>> {
    if call.count() == 0 {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut args = Vec::with_capacity(call.count());
    let mut size = 0;
    for at in 1..=call.count() {
        args.push(match (call.arg(at), number(call.arg(at))) {
            (Value::String(text), _) => {
                let text = text.as_bytes();
                size += text.len();
                call.meter.reserve_part(call.lua, text.len(), size)?;
                Bytes::copy_from_slice(&text)
            }
            // The addition drops the sign of a zero.
            (_, Some(number)) => shortest_double(number + 0.0).into(),
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        });
    }
    Ok(Ok(args))
}

fn acl_check_cmd(call: &Call<'_>, host: &mut dyn Host) -> Result<Value> {
    let allowed = host.may_call(arguments(call)?.map_err(failure::reply)?);
    allowed
        .map(Value::Boolean)
        .ok_or_else(|| raise("Invalid command passed to redis.acl_check_cmd()"))
}

fn sha1hex(call: &Call<'_>) -> Result<Value> {
    if call.count() != 1 {
        return Err(raise("wrong number of arguments"));
    }
    let text = call.coerce_bytes(call.arg(1))?;
    let text = text.as_deref().unwrap_or_default();
    call.spend(text.len())?;
    call.string(crate::sha1(text).as_bytes())
}

fn error_reply(call: &Call<'_>) -> Result<Value> {
    let Some(text) = call.arg(1).as_string().filter(|_| call.count() == 1) else {
        return wrong_arguments(call);
    };
    let text = text.as_bytes();
    let text = c_string(text.strip_prefix(b"-").unwrap_or(&text));
    call.reserve(2 * text.len())?;
    call.record("err", call.string(&reply::with_code(text))?).map(Value::Table)
}

fn status_reply(call: &Call<'_>) -> Result<Value> {
    match call.count() == 1 && call.arg(1).is_string() {
        true => call.record("ok", call.arg(1).clone()).map(Value::Table),
        false => wrong_arguments(call),
    }
}

fn wrong_arguments(call: &Call<'_>) -> Result<Value> {
    call.record("err", call.string(b"ERR wrong number or type of arguments")?).map(Value::Table)
}

/// Checks the arguments and discards the message.
fn log(call: &Call<'_>) -> Result<Vec<Value>> {
    if call.count() < 2 {
        return Err(raise("redis.log() requires two arguments or more."));
    }
    match call.coerce_number(call.arg(1))?.map(|level| level as i64) {
        Some(0..=3) => Ok(Vec::new()),
        Some(_) => Err(raise("Invalid debug level.")),
        None => Err(raise("First argument must be a number (log level).")),
    }
}

/// Checks the argument. All writes are replicated regardless.
fn set_repl(call: &Call<'_>) -> Result<Vec<Value>> {
    if call.count() != 1 {
        return Err(raise("redis.set_repl() requires two arguments."));
    }
    match call.coerce_number(call.arg(1))?.unwrap_or_default() as i64 {
        0..=3 => Ok(Vec::new()),
        _ => Err(raise(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

fn setresp(call: &Call<'_>, resp3: &AtomicBool) -> Result<Vec<Value>> {
    if call.count() != 1 {
        return Err(raise("redis.setresp() requires one argument."));
    }
    match call.coerce_number(call.arg(1))?.unwrap_or_default() as i64 {
        version @ (2 | 3) => resp3.store(version == 3, Relaxed),
        _ => return Err(raise("RESP version must be 2 or 3.")),
    }
    Ok(Vec::new())
}

fn raise(message: &str) -> Error {
    failure::reply(format!("ERR {message}"))
}

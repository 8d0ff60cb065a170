//! A Lua state with Redis's environment and the scripts compiled in it.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Frame, FunctionInfo};
use mlua::{Function, Lua, LuaOptions, LuaString, MultiValue, Result, StdLib, Table, Value};

use crate::compiler::{Compiled, Compiler};
use crate::failure::{self, OUT_OF_MEMORY, PRELUDE, one_line};
use crate::library::{self, Settings};
use crate::meter::Meter;
use crate::native::{Call, Library};
use crate::redis::Redis;
use crate::reply::{self, Fields};
use crate::{Aborted, Clock, EntryPoint, Host, Overdue, Script, Suspend};

/// A state in which scripts run one after another.
pub struct Sandbox {
    meter: Arc<Meter>,
    compiler: Compiler,
    /// Compiled scripts by SHA.
    cache: Table,
    /// The global variables, of which scripts have a read-only view.
    globals: Table,
    /// The names `KEYS` and `ARGV`.
    argument_names: [LuaString; 2],
    /// Like `xpcall`, with only the first result.
    xpcall: Function,
    uncaught: Function,
    /// Makes a script of a library; see `functions.lua`.
    bind: Function,
    redis: Redis,
    settings: Settings,
    fields: Fields,
    lua: Lua,
}

impl Sandbox {
    /// Builds the environment.
    pub fn new(clock: Option<Clock>) -> Result<Sandbox> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.gc_stop();
        let meter = Arc::new(Meter::default());
        let compiler = Compiler::new(&lua)?;
        let globals = Library::new(&lua, &meter, lua.globals());

        // What only the prelude may call.
        let native = Library::new(&lua, &meter, lua.create_table()?);
        native.add("caught", failure::caught)?;
        let settings = library::install(&globals, &native, compiler.clone())?;
        globals.child("os")?.add("clock", move |_| {
            Ok(Value::Number(clock.map_or(0.0, |read| read().as_secs_f64())))
        })?;
        let redis = Redis::install(&lua, &globals.child("redis")?)?;

        let prelude = lua.load(include_str!("prelude.lua")).set_name(PRELUDE);
        let (environment, xpcall, internals): (_, _, Table) =
            prelude.call((globals.table(), native.table()))?;
        let flag_bits =
            lua.create_table_from(FunctionInfo::FLAGS.into_iter().zip((0..).map(|at| 1 << at)))?;
        let functions = lua.load(include_str!("functions.lua")).set_name(PRELUDE);
        let bind = functions.call((globals.table(), internals, flag_bits))?;
        let globals = globals.table().clone();
        let uncaught = message_handler(&lua, &meter)?;
        lua.set_globals(environment)?;
        let cache = lua.create_table()?;
        let fields = Fields::new(&lua)?;
        Ok(Sandbox {
            meter,
            compiler,
            cache,
            globals,
            argument_names: [lua.create_string("KEYS")?, lua.create_string("ARGV")?],
            xpcall,
            uncaught,
            bind,
            redis,
            settings,
            fields,
            lua,
        })
    }

    /// Runs a script. After [`Aborted::Memory`] the state must not be used again.
    pub fn run(
        &self,
        script: Script<'_>,
        host: &mut dyn Host,
        overdue: Option<Overdue>,
        suspend: Option<Suspend<'_>>,
        seed: i32,
        memory: &kvorum_core::RequestMemory,
    ) -> std::result::Result<Frame, Aborted> {
        self.settings.reset(seed);
        let reply = self.meter.start(&self.lua, overdue, memory).and_then(|()| {
            let Some(suspend) = suspend else { return self.execute(script, host) };
            // The hook outlives this call, so it reaches the borrowed closure through a Lua function.
            self.lua.scope(|scope| {
                self.meter.suspend_by(scope.create_function(|_, ()| Ok(suspend()))?);
                self.execute(script, host)
            })
        });
        match (self.meter.finish(), reply) {
            (Some(reason), _) => Err(reason),
            (None, Ok(reply)) => Ok(reply),
            (None, Err(mlua::Error::MemoryError(_))) => Err(Aborted::Memory),
            (None, Err(error)) => Ok(error_reply(format!("ERR {error}").as_bytes())),
        }
    }

    /// Frees what the last run has left, and tells whether the state is within a limit in bytes.
    pub fn clean_up(&self, limit: usize) -> Result<bool> {
        self.meter.relax(&self.lua)?;
        self.argument_names.iter().try_for_each(|name| self.globals.raw_set(name, false))?;
        let heap = self.lua.used_memory();
        if heap <= 2 * limit && !self.meter.is_collection_due(heap) {
            return Ok(true);
        }
        self.meter.collect(&self.lua);
        Ok(self.lua.used_memory() <= limit)
    }

    fn compiled(&self, call: &Call<'_>, script: Script<'_>) -> Result<Compiled> {
        // No source is valid both as a script and as a library, so they can share the cache.
        let sha = call.string(script.sha)?;
        if let Value::Function(chunk) = self.cache.raw_get(&sha)? {
            return Ok(Ok(chunk));
        }
        let compiled = self.meter.compiling(|| match script.entry {
            EntryPoint::Script => self.compiler.script(&self.lua, &self.meter, script.source),
            _ => self.compiler.library(&self.lua, &self.meter, script.source),
        })?;
        if let Ok(chunk) = &compiled {
            self.cache.raw_set(sha, chunk)?;
        }
        Ok(compiled)
    }

    fn with_arguments(
        &self,
        call: &Call<'_>,
        chunk: Function,
        script: Script<'_>,
    ) -> Result<Function> {
        let keys = sequence(call, script.keys)?;
        let args = sequence(call, script.args)?;
        match script.entry {
            EntryPoint::Script => {
                for (name, table) in self.argument_names.iter().zip([keys, args]) {
                    self.globals.raw_set(name, table)?;
                }
                Ok(chunk)
            }
            EntryPoint::Library => self.bind.call(chunk),
            EntryPoint::Function(name) => {
                self.bind.call((chunk, call.string(script.sha)?, call.string(name)?, keys, args))
            }
        }
    }

    fn execute(&self, script: Script<'_>, host: &mut dyn Host) -> Result<Frame> {
        let lua = &self.lua;
        let meter = &self.meter;
        let call = Call::new(lua, meter, "eval", MultiValue::new());
        let function = match self.compiled(&call, script)? {
            Ok(chunk) => self.with_arguments(&call, chunk, script)?,
            Err(reply) => return Ok(Frame::Error(reply.into())),
        };
        let host = RefCell::new(host);
        let (succeeded, result): (bool, Value) = lua.scope(|scope| {
            self.redis.connect(scope, meter, &host)?;
            meter.tick(lua, 0)?;
            meter.enforce(lua)?;
            let outcome = self.xpcall.call((&function, &self.uncaught));
            meter.relax(lua)?;
            outcome
        })?;
        match result {
            _ if succeeded => reply::from_lua(&call, &self.fields, self.redis.resp3(), &result),
            Value::Table(parts) => {
                let mut text = parts.raw_get::<LuaString>(1)?.as_bytes().to_vec();
                let name = match script.entry {
                    EntryPoint::Script => script.sha,
                    EntryPoint::Function(name) => name,
                    EntryPoint::Library => {
                        return Ok(error_reply(
                            &[b"ERR Error registering functions: ", &*text].concat(),
                        ));
                    }
                };
                if let Some(position) = parts.raw_get::<Option<String>>(2)? {
                    let parts = [b" script: ", name, b", on ", position.as_bytes(), b"."];
                    text.extend(parts.concat());
                }
                Ok(error_reply(&text))
            }
            Value::String(text) if text.as_bytes() == OUT_OF_MEMORY => {
                Err(meter.abort(Aborted::Memory))
            }
            _ => Ok(error_reply(b"ERR error in error handling")),
        }
    }
}

/// It returns nil instead of failing, because Lua would call it again for its own error.
fn message_handler(lua: &Lua, meter: &Arc<Meter>) -> Result<Function> {
    let meter = Arc::clone(meter);
    lua.create_function(move |lua, args| {
        Ok(Call::new(lua, &meter, "error", args).run(failure::uncaught).unwrap_or_default())
    })
}

fn sequence(call: &Call<'_>, items: &[Bytes]) -> Result<Table> {
    let table = call.new_table(items.len())?;
    for (index, item) in (1..).zip(items) {
        table.raw_seti(index, call.string(item)?)?;
    }
    Ok(table)
}

fn error_reply(text: &[u8]) -> Frame {
    Frame::Error(one_line(text).into())
}

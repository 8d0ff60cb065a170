//! Finds out from its bytecode whether the calls of a library can change its variables.
//!
//! Functions reach the variables of their library only as upvalues. These cannot change if no function
//! assigns one, and each holds a constant, a function, or a table of those that is only indexed.
//! Whatever is harder to follow counts as a change.

use std::collections::BTreeSet;

use bytes::Buf;
use mlua::ffi::{LUA_TBOOLEAN, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING};

/// The signature of a chunk, and the sizes of its types.
const HEADER_BYTES: usize = 12;
const REGISTERS: usize = 256;

// The opcodes of Lua 5.1, from its `lopcodes.h`.
const MOVE: u32 = 0;
const LOADK: u32 = 1;
const LOADBOOL: u32 = 2;
const LOADNIL: u32 = 3;
const GETUPVAL: u32 = 4;
const GETGLOBAL: u32 = 5;
const GETTABLE: u32 = 6;
const SETUPVAL: u32 = 8;
const SETTABLE: u32 = 9;
const NEWTABLE: u32 = 10;
const ADD: u32 = 12;
const CONCAT: u32 = 21;
const CALL: u32 = 28;
const RETURN: u32 = 30;
const SETLIST: u32 = 34;
const CLOSE: u32 = 35;
const CLOSURE: u32 = 36;

#[derive(Clone, Copy)]
struct Instruction {
    op: u32,
    a: usize,
    /// From [`REGISTERS`] on, `b` and `c` name constants.
    b: usize,
    c: usize,
}

/// A compiled function.
struct Prototype {
    upvalues: usize,
    code: Vec<Instruction>,
    children: Vec<Prototype>,
}

/// What a register of the library's body holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Held {
    /// A scalar or a function.
    Constant,
    /// `redis`, or one of its fields.
    Api,
    /// A table of constants.
    Table,
    /// A table with another in it.
    Nested,
}

/// Whether no call changes the variables of the library with this bytecode.
pub fn are_constant(chunk: &[u8]) -> bool {
    let body = chunk.get(HEADER_BYTES..).and_then(|mut input| Prototype::decode(&mut input));
    body.is_some_and(|body| body.check_body().is_some())
}

impl Prototype {
    /// Follows the body of a library, which must have no branch and call only the API.
    fn check_body(&self) -> Option<()> {
        let mut registers = [Held::Constant; REGISTERS];
        // Whether a closure shares the register now, and the worst that any has seen in it.
        let mut is_shared = [false; REGISTERS];
        let mut shared = [Held::Constant; REGISTERS];
        let mut closures = Vec::new();
        let mut code = self.code.as_slice();
        while let Some(&Instruction { op, a, b, c }) = code.split_off_first() {
            let held = |operand: usize| registers.get(operand).copied().unwrap_or(Held::Constant);
            let is_table = |operand: usize| held(operand) >= Held::Table;
            let mut captures: &[Instruction] = &[];
            *registers.get_mut(a)? = match op {
                LOADK | LOADNIL | ADD..=CONCAT => Held::Constant,
                LOADBOOL if c == 0 => Held::Constant,
                GETGLOBAL => Held::Api,
                NEWTABLE => Held::Table,
                MOVE if !is_table(b) => held(b),
                GETTABLE if held(b) == Held::Api => Held::Api,
                GETTABLE if held(b) != Held::Nested => Held::Constant,
                SETTABLE if is_table(b) || is_table(c) => Held::Nested,
                SETLIST if c > 0 && (a + 1..=a + b).any(is_table) => Held::Nested,
                SETLIST if c > 0 => held(a),
                SETTABLE | RETURN => held(a),
                CALL if held(a) == Held::Api && c == 1 => Held::Constant,
                CLOSE => {
                    is_shared.get_mut(a..)?.fill(false);
                    held(a)
                }
                CLOSURE => {
                    let child = self.child(b, c)?;
                    captures = code.split_off(..child.upvalues)?;
                    closures.push((child, captures));
                    Held::Constant
                }
                _ => return None,
            };
            for capture in captures {
                *is_shared.get_mut(capture.b)? = true;
            }
            for register in captures.iter().map(|capture| capture.b).chain([a]) {
                if *is_shared.get(register)? {
                    let worst = shared.get_mut(register)?;
                    *worst = (*worst).max(*registers.get(register)?);
                }
            }
        }
        closures.into_iter().try_for_each(|(child, captures)| {
            let upvalues = captures.iter().map(|capture| shared.get(capture.b).copied());
            child.check_function(&upvalues.collect::<Vec<_>>())
        })
    }

    /// Checks what a function does with its upvalues. One is `None` if it belongs to a single call.
    fn check_function(&self, upvalues: &[Option<Held>]) -> Option<()> {
        let upvalue = |index: usize| upvalues.get(index).copied().flatten();
        // The registers that hold a library's table for a moment, and those that closures can see.
        let mut indexed = BTreeSet::new();
        let mut captured = BTreeSet::new();
        let mut code = self.code.as_slice();
        while let Some(&Instruction { op, a, b, c }) = code.split_off_first() {
            match op {
                SETUPVAL if upvalue(b).is_some() => return None,
                GETUPVAL if upvalue(b) == Some(Held::Table) && only_indexes(code, a) => {
                    indexed.insert(a);
                }
                GETUPVAL if upvalue(b) >= Some(Held::Table) => return None,
                // The next word is no instruction.
                SETLIST if c == 0 => return None,
                CLOSURE => {
                    let child = self.child(b, c)?;
                    let captures = code.split_off(..child.upvalues)?.iter();
                    captured.extend(captures.clone().filter(|one| one.op == MOVE).map(|one| one.b));
                    let inherited =
                        captures.map(|one| upvalue(one.b).filter(|_| one.op == GETUPVAL));
                    child.check_function(&inherited.collect::<Vec<_>>())?;
                }
                _ => {}
            }
        }
        indexed.is_disjoint(&captured).then_some(())
    }

    fn child(&self, high: usize, low: usize) -> Option<&Prototype> {
        self.children.get(high << 9 | low)
    }

    /// Reads what Lua's `ldump.c` writes.
    fn decode(input: &mut &[u8]) -> Option<Prototype> {
        skip_string(input)?;
        input.split_off(..8)?;
        let upvalues = usize::from(*input.split_off(..4)?.first()?);
        let code = list(input, |input| {
            let word = input.try_get_u32_ne().ok()?;
            let field = |shift: u32, mask: u32| (word >> shift & mask) as usize;
            Some(Instruction {
                op: word & 63,
                a: field(6, 255),
                b: field(23, 511),
                c: field(14, 511),
            })
        })?;
        list(input, |input| match input.try_get_u8().ok()?.into() {
            LUA_TNIL => Some(()),
            LUA_TBOOLEAN => input.split_off(..1).map(drop),
            LUA_TNUMBER => input.split_off(..8).map(drop),
            LUA_TSTRING => skip_string(input),
            _ => None,
        })?;
        let children = list(input, Prototype::decode)?;
        // Line numbers, and the names of locals and of upvalues.
        list(input, |input| input.split_off(..4).map(drop))?;
        list(input, |input| skip_string(input).and_then(|()| input.split_off(..8).map(drop)))?;
        list(input, skip_string)?;
        Some(Prototype { upvalues, code, children })
    }
}

/// Whether this code replaces the table in a register by one of its values, before anything else sees it.
fn only_indexes(code: &[Instruction], table: usize) -> bool {
    let makes_key = |one: &&Instruction| {
        one.a > table
            && (one.op == GETUPVAL || one.op == GETTABLE && one.b != table && one.c != table)
    };
    let first_use = code.iter().take(4).find(|one| !makes_key(one));
    first_use.is_some_and(|one| one.op == GETTABLE && one.a == table && one.b == table)
}

fn list<T>(input: &mut &[u8], item: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..input.try_get_u32_ne().ok()?).map(|_| item(input)).collect()
}

fn skip_string(input: &mut &[u8]) -> Option<()> {
    let len = input.try_get_uint_ne(size_of::<usize>()).ok()?;
    input.split_off(..usize::try_from(len).ok()?).map(drop)
}

#[cfg(test)]
mod tests {

    fn has_variables(body: &str, function: &str) -> bool {
        let source = format!(
            "#!lua name=lib\n{body}\nredis.register_function{{ function_name = 'f', flags = {{ 'no-writes' }},
                callback = function(keys, args) {function} end }}"
        );
        crate::load_library(source.clone().into()).unwrap();
        crate::has_variables(source.as_bytes())
    }

    #[test]
    fn constants_helpers_and_lookup_tables_are_no_variables() {
        for (body, function) in [
            ("", "return 1"),
            ("local ttl, name, on = 60 * 1.5, 'a' .. 'b', true", "return {ttl, name, on}"),
            (
                "local function fib(n) return n < 2 and n or fib(n - 1) + fib(n - 2) end",
                "return fib(5)",
            ),
            ("local later local function f() return later() end later = function() end", "f()"),
            ("local M = {} function M.one() return 1 end", "return M.one()"),
            ("local codes = { a = 1, 'b' } local key = 'a'", "return {codes[args[1]], codes[key]}"),
            ("", "local n, t = 0, {} local function add() n = n + 1 t[n] = n end add() return t"),
            ("local add = redis.register_function add('g', function() end)", "return 1"),
            ("local n = 1", "return (function() return (function() return n end)() end)()"),
        ] {
            assert!(!has_variables(body, function), "{body} {function}");
        }
    }

    #[test]
    fn every_way_to_change_a_variable_is_found() {
        for (body, function) in [
            ("local n = 0", "n = n + 1"),
            ("local n = 0 local function add() n = n + 1 end", "add()"),
            ("local n", "(function() (function() n = 1 end)() end)()"),
            ("local t = {}", "t.n = 1"),
            ("local t = {}", "table.insert(t, 1)"),
            ("local t = {}", "local alias = t local n = alias.n alias.n = 1"),
            ("local t = {}", "local alias = t alias = alias.n and alias alias.n = 1"),
            ("local M = { n = 0 } function M:add() self.n = self.n + 1 end", "M:add()"),
            ("local t = {}", "local v = t local seen = args[v] v = v.n"),
            (
                "local t = {}",
                "local v local function g() v.n = 1 end v = t local seen = args[1] v = v.n",
            ),
            ("local t = { inner = {} }", "t.inner.n = 1"),
            ("local t = { {} }", "t[1].n = 1"),
            ("local t local function f() t.n = 1 end t = {}", "f()"),
            ("local t = {} local function f() t.inner.n = 1 end t.inner = {}", "f()"),
            ("local t = {} local alias = t alias.inner = {}", "t.inner.n = 1"),
            ("local outer = { {} } local t = outer[1]", "t.n = 1"),
            ("local f do local n = 0 f = function() n = n + 1 end end", "f()"),
            ("local f = (function() local n = 0 return function() n = n + 1 end end)()", "f()"),
            ("local next_letter = ('abc'):gmatch('.')", "return next_letter()"),
            ("local t = redis and {}", "t.n = 1"),
        ] {
            assert!(has_variables(body, function), "{body} {function}");
        }
    }
}

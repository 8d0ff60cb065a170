//! `math.random` as in Redis, and the functions of `math` that take any number of arguments.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mlua::{Error, Result, Value};

use crate::native::{Call, Library};

/// The generator of POSIX's `lrand48`.
#[derive(Clone, Default)]
pub struct Random(Arc<AtomicU64>);

impl Random {
    /// `srand48`
    pub fn seed(&self, seed: i32) {
        self.0.store((u64::from(seed.cast_unsigned()) << 16) | 0x330e, Relaxed);
    }

    /// A number from 0 to less than 1.
    fn fraction(&self) -> f64 {
        const MAX: u64 = i32::MAX as u64;
        let next = self.0.load(Relaxed).wrapping_mul(0x5_deec_e66d).wrapping_add(0xb);
        let state = next & ((1 << 48) - 1);
        self.0.store(state, Relaxed);
        ((state >> 17) % MAX) as f64 / MAX as f64
    }
}

/// Adds the functions and returns their generator.
pub fn install(math: &Library<'_>) -> Result<Random> {
    let generator = Random::default();
    let drawn = generator.clone();
    let seeded = generator.clone();
    math.add("random", move |call| random(call, drawn.fraction()))?;
    math.add_multi("randomseed", move |call| {
        seeded.seed(call.integer(1)? as i32);
        Ok(Vec::new())
    })?;
    math.add("max", |call| extreme(call, f64::gt))?;
    math.add("min", |call| extreme(call, f64::lt))?;
    Ok(generator)
}

fn random(call: &Call<'_>, fraction: f64) -> Result<Value> {
    let bound = |at| call.integer(at).map(|bound| f64::from(bound as i32));
    let (low, high) = match call.count() {
        0 => return Ok(Value::Number(fraction)),
        1 => (1.0, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return Err(Error::runtime("wrong number of arguments")),
    };
    if low > high {
        return Err(call.bad_argument(call.count(), "interval is empty"));
    }
    Ok(Value::Number((fraction * (high - low + 1.0)).floor() + low))
}

/// In C, one call could parse thousands of long numeric strings.
fn extreme(call: &Call<'_>, beats: fn(&f64, &f64) -> bool) -> Result<Value> {
    let best = (2..=call.count()).try_fold(call.number(1)?, |best, at| {
        call.number(at).map(|number| if beats(&number, &best) { number } else { best })
    });
    best.map(Value::Number)
}

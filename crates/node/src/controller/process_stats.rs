//! The CPU time and resident memory of this process.

use std::time::Duration;

use rustix::param::clock_ticks_per_second;
use rustix::time::{ClockId, clock_gettime};

/// Measures CPU usage between calls.
#[derive(Debug, Default)]
pub(super) struct CpuMeter {
    cpu_time: Option<Duration>,
}

impl CpuMeter {
    /// CPU usage during the last `span`, in percent of one core; zero at the first call.
    pub(super) fn cpu_percent(&mut self, span: Duration) -> u64 {
        let now = cpu_time();
        let used = now.saturating_sub(self.cpu_time.replace(now).unwrap_or(now));
        (used.as_secs_f64() / span.as_secs_f64().max(0.01) * 100.0).round() as u64
    }
}

/// The memory that the process has in use, in bytes.
pub(super) fn memory_bytes() -> u64 {
    memory_stats::memory_stats().map_or(0, |stats| stats.physical_mem as u64)
}

/// The CPU time in user mode and in the kernel. Without procfs, all counts as the first.
#[must_use]
pub fn cpu_times() -> [Duration; 2] {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let mut times = fields.skip(11).map_while(|ticks| {
        Some(Duration::from_millis(ticks.parse::<u64>().ok()? * 1000 / clock_ticks_per_second()))
    });
    [times.next().unwrap_or_else(cpu_time), times.next().unwrap_or_default()]
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_a_share_of_the_span() {
        let mut cpu = CpuMeter::default();
        let span = Duration::from_millis(20);
        assert_eq!(cpu.cpu_percent(span), 0);
        let end = cpu_time() + span / 2;
        while cpu_time() < end {}
        assert!(cpu.cpu_percent(span) >= 50);
    }

    #[test]
    fn memory_is_told_in_bytes() {
        assert!(memory_bytes() > 1 << 16);
    }
}

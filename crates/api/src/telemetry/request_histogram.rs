//! Exports the node's pre-aggregated request latencies as one histogram family.
//!
//! The `metrics` facade cannot record bucket counts, so the node records a counter per bucket and a
//! gauge for the sum. Prometheus wants one family with ascending buckets and a count.

const NAME: &str = "kvorum_request_seconds";

/// Replaces the bucket counters and the sum in an exposition by a histogram with the same series.
pub(super) fn assemble(exposition: &str) -> String {
    let mut lines = Vec::new();
    let mut buckets = Vec::new();
    let mut sum = "0";
    for line in exposition.lines() {
        match line.strip_prefix(NAME) {
            Some(series) => {
                buckets.extend(bucket(series));
                sum = series.strip_prefix("_sum ").unwrap_or(sum);
            }
            None if line.strip_prefix("# TYPE ").is_some_and(|name| name.starts_with(NAME)) => {}
            None => lines.push(line.to_owned()),
        }
    }
    if !buckets.is_empty() {
        buckets.sort_by(|(a, ..), (b, ..)| a.total_cmp(b));
        lines.push(format!("# HELP {NAME} From a request's arrival to its answer"));
        lines.push(format!("# TYPE {NAME} histogram"));
        let mut count = 0;
        for (_, le, value) in buckets {
            // A scrape may see some counters before an update and others after it.
            count = value.max(count);
            lines.push(format!("{NAME}_bucket{{le=\"{le}\"}} {count}"));
        }
        lines.extend([format!("{NAME}_sum {sum}"), format!("{NAME}_count {count}")]);
    }
    lines.join("\n") + "\n"
}

/// The upper bound of a bucket, as a number and as written, and its count.
fn bucket(series: &str) -> Option<(f64, &str, u64)> {
    let (le, value) = series.strip_prefix("_bucket{le=\"")?.split_once("\"} ")?;
    Some((le.parse().ok()?, le, value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_sorted_cumulative_and_counted() {
        let recorded = r#"# TYPE N_bucket counter
N_bucket{le="+Inf"} 6
N_bucket{le="16.7"} 7
N_bucket{le="2.1"} 3
# TYPE N_sum gauge
N_sum 20.5
# TYPE other gauge
other 1
"#;
        let exported = r#"# TYPE other gauge
other 1
# HELP N From a request's arrival to its answer
# TYPE N histogram
N_bucket{le="2.1"} 3
N_bucket{le="16.7"} 7
N_bucket{le="+Inf"} 7
N_sum 20.5
N_count 7
"#;
        assert_eq!(assemble(&recorded.replace('N', NAME)), exported.replace('N', NAME));
        assert_eq!(assemble("other 1\n"), "other 1\n");
    }
}

//! The chart of the page: requests per second as bars, in SVG.

use std::fmt::Write as _;

use anyhow::Result;

use super::table::{Row, Table, thousands};

/// Its name beside the page.
pub(super) const FILE: &str = "benchmarks.svg";

const PANEL_WIDTH: usize = 410;
const LABEL_WIDTH: usize = 135;
const BAR_WIDTH: f64 = 210.0;
const LINE_HEIGHT: usize = 20;

/// Two panels side by side, each scaled to its longest bar.
pub(super) fn render(resp: &Table, grpc: &Table) -> Result<String> {
    let groups = [(resp, 4), (grpc, 2)];
    let mut panels = String::new();
    let mut top = 2 * LINE_HEIGHT;
    for (table, count) in groups {
        for pair in table.rows.get(..count).unwrap_or_default().chunks(2) {
            for (column, row) in pair.iter().enumerate() {
                writeln!(
                    panels,
                    r#"<g transform="translate({} {top})">"#,
                    10 + column * PANEL_WIDTH
                )?;
                panel(table, row, &mut panels)?;
                panels.push_str("</g>\n");
            }
            top += (table.systems.len() + 2) * LINE_HEIGHT;
        }
    }
    let width = 2 * PANEL_WIDTH;
    Ok(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{top}" font-family="sans-serif" font-size="13">
<rect width="100%" height="100%" fill="white"/>
<text x="10" y="22" font-size="15">Requests per second, 50 clients. kvorum and etcd write three replicas, Redis and Valkey one.</text>
{panels}</svg>
"#
    ))
}

fn panel(table: &Table, row: &Row, out: &mut String) -> Result<()> {
    let rate = |system| row.median(system, |it| it.per_second).unwrap_or(0.0);
    let most = (0..table.systems.len()).map(rate).fold(1.0, f64::max);
    writeln!(out, r#"<text y="13" font-weight="bold">{}</text>"#, row.work)?;
    for (system, name) in table.systems.iter().enumerate() {
        let top = (system + 1) * LINE_HEIGHT;
        let width = rate(system) / most * BAR_WIDTH;
        let color = match *name {
            "kvorum" => "#1f5fbf",
            "through a follower" => "#8fb3e6",
            _ => "#9a9a9a",
        };
        let baseline = top + 13;
        let end = LABEL_WIDTH + width as usize + 6;
        writeln!(
            out,
            r#"<text y="{baseline}">{name}</text><rect x="{LABEL_WIDTH}" y="{top}" width="{width:.0}" height="16" fill="{color}"/><text x="{end}" y="{baseline}">{}</text>"#,
            thousands(rate(system))
        )?;
    }
    Ok(())
}

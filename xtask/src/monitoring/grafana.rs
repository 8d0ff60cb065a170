//! The document that Grafana reads: rows of panels, laid out by themselves.

use serde_json::{Value, json};

/// A row of the dashboard.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) title: &'static str,
    pub(super) panels: &'static [Panel],
}

/// A panel: what it shows, and what to think of it.
#[derive(Debug)]
pub(super) struct Panel {
    pub(super) title: &'static str,
    pub(super) help: &'static str,
    /// A unit as Grafana names it: `reqps`, `s`, `bytes`, `Bps`, `percentunit`, `short`.
    pub(super) unit: &'static str,
    /// Queries, each with the text of its legend.
    pub(super) queries: &'static [(&'static str, &'static str)],
}

/// How many columns a row has, by Grafana's definition.
const WIDTH: usize = 24;
/// How many panels stand beside each other.
const ACROSS: usize = 3;
const HEIGHT: usize = 8;

/// The dashboard with these rows.
pub(super) fn document(rows: &[Row]) -> Value {
    let mut panels = Vec::new();
    let mut top = 0;
    for row in rows {
        panels.push(json!({
            "type": "row",
            "id": panels.len() + 1,
            "title": row.title,
            "gridPos": { "x": 0, "y": top, "w": WIDTH, "h": 1 },
        }));
        top += 1;
        for (number, panel) in row.panels.iter().enumerate() {
            let width = WIDTH / ACROSS;
            let place = json!({
                "x": number % ACROSS * width,
                "y": top + number / ACROSS * HEIGHT,
                "w": width,
                "h": HEIGHT,
            });
            panels.push(chart(panel, panels.len() + 1, &place));
        }
        top += row.panels.len().div_ceil(ACROSS) * HEIGHT;
    }
    json!({
        "uid": "kvorum",
        "title": "kvorum",
        "tags": ["kvorum"],
        "schemaVersion": 39,
        "editable": true,
        "graphTooltip": 1,
        "refresh": "10s",
        "time": { "from": "now-30m", "to": "now" },
        "templating": { "list": [{
            "name": "datasource",
            "label": "Prometheus",
            "type": "datasource",
            "query": "prometheus",
        }] },
        "panels": panels,
    })
}

fn chart(panel: &Panel, id: usize, place: &Value) -> Value {
    let source = json!({ "type": "prometheus", "uid": "${datasource}" });
    let targets = (b'A'..).zip(panel.queries).map(|(letter, (query, legend))| {
        json!({
            "refId": char::from(letter).to_string(),
            "datasource": source,
            "expr": query,
            "legendFormat": legend,
        })
    });
    json!({
        "type": "timeseries",
        "id": id,
        "title": panel.title,
        "description": panel.help,
        "datasource": source,
        "gridPos": place,
        "fieldConfig": {
            "defaults": {
                "unit": panel.unit,
                "min": 0,
                "custom": { "lineWidth": 1, "fillOpacity": 8, "showPoints": "never" },
            },
            "overrides": [],
        },
        "options": {
            "legend": { "displayMode": "list", "placement": "bottom" },
            "tooltip": { "mode": "multi", "sort": "desc" },
        },
        "targets": targets.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panels_stand_beside_and_below_each_other() {
        const PANEL: Panel = Panel { title: "p", help: "h", unit: "s", queries: &[("up", "")] };
        let rows = [
            Row { title: "one", panels: &[PANEL, PANEL, PANEL, PANEL] },
            Row { title: "two", panels: &[PANEL] },
        ];
        let document = document(&rows);
        let places: Vec<(u64, u64)> = document["panels"]
            .as_array()
            .unwrap()
            .iter()
            .map(|panel| (&panel["gridPos"]["x"], &panel["gridPos"]["y"]))
            .map(|(x, y)| (x.as_u64().unwrap(), y.as_u64().unwrap()))
            .collect();
        assert_eq!(places, [(0, 0), (0, 1), (8, 1), (16, 1), (0, 9), (0, 17), (0, 18)]);
    }
}

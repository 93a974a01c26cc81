//! Collects measurements, and prints their medians and ranges as a Markdown table.

use std::{collections::BTreeMap, fmt};

use crate::proxy::Kind;

/// One row for each figure, one column for each load balancer.
#[derive(Default)]
pub struct Table(BTreeMap<&'static str, BTreeMap<Kind, Vec<f64>>>);

impl Table {
    /// Adds a measurement. Infinity means that it did not end within its time limit.
    pub fn add(&mut self, figure: &'static str, kind: Kind, value: f64) {
        let values = self.0.entry(figure).or_default().entry(kind).or_default();
        values.push(value);
        values.sort_by(f64::total_cmp);
    }
}

fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "∞".into(),
        _ if value.abs() < 30.0 && value.fract() != 0.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Kind::ALL.map(Kind::name).join(" | ");
        writeln!(f, "| | {names} | quorate / haproxy-tuned |")?;
        writeln!(f, "|---{}|", "|---:".repeat(Kind::ALL.len() + 1))?;
        for (figure, row) in &self.0 {
            let median = |kind| row.get(&kind).map(|values| values[values.len() / 2]);
            write!(f, "| {figure} |")?;
            for kind in Kind::ALL {
                write!(f, " {}", median(kind).map_or("–".into(), number))?;
                match row.get(&kind).map(Vec::as_slice) {
                    Some([min, .., max]) if number(*min) != number(*max) => {
                        write!(f, " ({} to {}) |", number(*min), number(*max))?;
                    }
                    _ => write!(f, " |")?,
                }
            }
            match (median(Kind::Quorate), median(Kind::HaproxyTuned)) {
                (Some(ours), Some(peer)) if peer > 0.0 => writeln!(f, " {:.2} |", ours / peer)?,
                _ => writeln!(f, " – |")?,
            }
        }
        Ok(())
    }
}

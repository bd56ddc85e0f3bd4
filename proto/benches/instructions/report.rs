//! Instruction counts, their file format, and their comparison with the baseline.

use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const MAX_RISE_PERCENT: f64 = 3.0;

#[derive(PartialEq, Debug)]
pub(crate) struct Counts {
    /// The compiler and the architecture. Counts are comparable only if these are equal.
    pub(crate) compiler: String,
    pub(crate) architecture: String,
    /// Instructions per request, by the name of the workload.
    pub(crate) instructions: BTreeMap<String, u64>,
}

impl Counts {
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "compiler": self.compiler,
            "architecture": self.architecture,
            "instructions_per_request": self.instructions,
        })
    }

    pub(crate) fn parse(text: &str) -> serde_json::Result<Self> {
        let mut json: BTreeMap<String, Value> = serde_json::from_str(text)?;
        let mut field = |name: &str| json.remove(name).unwrap_or_default();
        Ok(Self {
            compiler: serde_json::from_value(field("compiler"))?,
            architecture: serde_json::from_value(field("architecture"))?,
            instructions: serde_json::from_value(field("instructions_per_request"))?,
        })
    }
}

pub(crate) struct Comparison {
    pub(crate) current: Counts,
    pub(crate) baseline: Counts,
}

impl Comparison {
    fn is_comparable(&self) -> bool {
        self.current.compiler == self.baseline.compiler
            && self.current.architecture == self.baseline.architecture
    }

    fn change_percent(&self, workload: &str) -> Option<f64> {
        let current = *self.current.instructions.get(workload)? as f64;
        let baseline = *self.baseline.instructions.get(workload)? as f64;
        Some((current - baseline) * 100.0 / baseline)
    }

    /// The workloads that have risen too far above a comparable baseline.
    pub(crate) fn regressions(&self) -> Vec<&str> {
        if !self.is_comparable() {
            return Vec::new();
        }
        let workloads = self.current.instructions.keys().map(String::as_str);
        workloads.filter(|name| self.change_percent(name) > Some(MAX_RISE_PERCENT)).collect()
    }

    pub(crate) fn to_json(&self) -> Value {
        let workloads = self.current.instructions.keys();
        let changes: BTreeMap<_, _> =
            workloads.map(|name| (name, self.change_percent(name))).collect();
        json!({
            "current": self.current.to_json(),
            "baseline": self.baseline.to_json(),
            "comparable": self.is_comparable(),
            "change_percent": changes,
            "regressions": self.regressions(),
        })
    }

    pub(crate) fn print_table(&self) {
        println!("{:<20}{:>14}{:>10}{:>10}", "per request", "instructions", "baseline", "change");
        for (name, count) in &self.current.instructions {
            match (self.baseline.instructions.get(name), self.change_percent(name)) {
                (Some(baseline), Some(change)) => {
                    println!("{name:<20}{count:>14}{baseline:>10}{change:>+8.1} %");
                }
                _ => println!("{name:<20}{count:>14}{:>10}", "none"),
            }
        }
        if !self.is_comparable() {
            let Self { current, baseline } = self;
            println!(
                "\nA rise is not an error here: the baseline is for {} on {}, and this is {} on {}.",
                baseline.compiler, baseline.architecture, current.compiler, current.architecture
            );
        }
    }
}

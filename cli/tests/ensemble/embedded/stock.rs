use serde::{Deserialize, Serialize};
use zabkeeper_machine::{EntryMeta, Machine};

#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Stock(u64);

impl Machine for Stock {
    const NAME: &'static str = "stock";
    type Command = i64;
    type Response = bool;

    fn apply(&mut self, _: EntryMeta, change: i64) -> bool {
        let count = self.0.checked_add_signed(change).filter(|count| *count <= 100);
        self.0 = count.unwrap_or(self.0);
        count.is_some()
    }
}

#[test]
fn stock_survives_crashes_and_partitions() {
    zabkeeper_sim::Simulation::<Stock>::new(|rng, _| rng.below(61) as i64 - 30)
        .invariant(|stock| stock.0 <= 100)
        .run(0..3);
}

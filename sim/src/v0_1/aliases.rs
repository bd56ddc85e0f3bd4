//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod run_options {
    pub use crate::run::options::SimOptions as Options;
}

pub(crate) mod world {
    pub use crate::world::bandwidth as wide;
}

pub(crate) mod world_bandwidth {
    pub use crate::world::bandwidth::Bandwidth as Wide;
}

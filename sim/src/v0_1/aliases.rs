//! The former paths of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod run {
    #[doc(hidden)]
    pub mod options {
        pub use crate::plan::options::SimOptions as Options;
        pub use crate::plan::options::{
            ClientOptions, DiskOptions, LimitOptions, NetOptions, TimeoutOptions,
        };
    }

    #[doc(hidden)]
    pub mod service {
        pub use crate::plan::service::ServiceOptions;
    }
}

pub(crate) mod world {
    #[doc(hidden)]
    pub mod wide {
        pub use crate::plan::bandwidth::Bandwidth as Wide;
    }
}

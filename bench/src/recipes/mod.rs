//! Loads in ZooKeeper's protocol whose operations consist of several requests and watch events.

mod driver;
mod lock;
mod registry;

pub(crate) use driver::RecipeDriver;
pub(crate) use lock::Lock;
pub(crate) use registry::Registry;

//! Diagrams of a run: the recorded data, and an HTML page that shows it.

pub mod page;
pub mod record;
mod shapes;

pub use page::{TimeWindow, render_page};

#[cfg(test)]
mod tests;

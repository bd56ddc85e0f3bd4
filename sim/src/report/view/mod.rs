//! Diagrams of a run: the recorded data, and an HTML page that shows it.

pub mod page;
pub mod record;
mod shapes;
mod window;

pub use page::render_page;
pub use window::TimeWindow;

#[cfg(test)]
mod tests;

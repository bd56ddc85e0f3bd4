//! `zabkeeper undelete`, and its route on the admin port.

mod access;
mod command;
mod faults;
mod fixtures;
mod gaps;
mod round_trips;
mod runs;

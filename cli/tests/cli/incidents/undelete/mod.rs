//! `zabkeeper undelete`, and its route on the admin port.

mod access;
mod command;
mod faults;
mod fixtures;
mod round_trips;
mod runs;

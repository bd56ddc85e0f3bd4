//! Runs the processes of the nodes: gives them inputs, and carries out their actions.

mod actions;
mod arrivals;
mod cpu_time;
mod flush;
mod halt;
mod log_reads;
mod routing;
mod space;
mod start;
mod step;
mod step_checks;
mod timers;
mod vote_keys;

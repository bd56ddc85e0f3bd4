//! Tests of the readers of ZooKeeper's files. They are compiled into one binary, because linking
//! takes a long time.

mod damage;
mod directory;
mod fuzzy_snapshots;
mod limits;
mod missing_files;
mod model;
mod real_servers;
mod replay;

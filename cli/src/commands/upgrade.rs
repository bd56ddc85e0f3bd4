//! `upgrade`: shows or raises the feature level.

use super::admin::{POLL_INTERVAL, admin_client, allow_already_done};
use crate::exit::{Failure, OUTCOME_UNKNOWN, REFUSED};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::Args;
use serde_json::json;
use std::io::{self, Write};
use std::thread;
use std::time::Instant;
use zabkeeper_core::types::{NodeId, Version};
use zabkeeper_core::zab::{
    AdminRequest, COMPRESSION_FEATURE_LEVEL, ChangeError, MIN_RECONFIG_LEVEL, SUPPORTED_VERSIONS,
};
use zabkeeper_runtime_mio::admin_client::AdminClient;
use zabkeeper_tree::api::{LARGE_VALUES_FEATURE_LEVEL, ZOOKEEPER_FEATURE_LEVEL};

#[derive(Args, Debug)]
#[command(after_help = "\
Upgrade a running ensemble one node at a time: install the new release, and restart the node. When
all nodes run it, raise the feature level:
  zabkeeper upgrade            # the present level, and the newest that all nodes support
  zabkeeper upgrade --raise

Before that, you can go back to the older release at any time. Afterwards it refuses the data.")]
pub(crate) struct UpgradeArgs {
    /// Raise the feature level to the highest one that all nodes support
    #[arg(long)]
    pub(crate) raise: bool,
    /// Raise the level even if some members are absent. They must run the new release when they
    /// return
    #[arg(long, requires = "raise")]
    pub(crate) allow_absent: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

pub(crate) fn run(args: &UpgradeArgs) -> Result<(), Failure> {
    let mut admin = admin_client(&args.connect)?;
    let leader = admin.leader()?;
    let level = leader.membership.level();
    let newest = SUPPORTED_VERSIONS.newest();
    if args.raise && level < newest {
        let absent: Vec<String> = leader.absent_members().iter().map(NodeId::to_string).collect();
        if !absent.is_empty() && !args.allow_absent {
            let text = format_args!(
                "absent: {}. Start these nodes with this release first. If they are lost for good, add \
                 --allow-absent, and replace them afterwards",
                absent.join(", ")
            );
            return Err(Failure::new(REFUSED, text));
        }
        let already_done = ChangeError::NotHigher(newest);
        allow_already_done(admin.execute(&AdminRequest::RaiseLevel(newest)), &already_done)?;
        let deadline = Instant::now() + args.connect.timeout;
        let fetch_level = |admin: &mut AdminClient| {
            let members = admin.members().map_err(|error| Failure::new(OUTCOME_UNKNOWN, error))?;
            Ok::<_, Failure>(members.level())
        };
        while fetch_level(&mut admin)? < newest {
            if Instant::now() >= deadline {
                let text = "the feature level was not raised in time, but may still be raised";
                return Err(Failure::new(OUTCOME_UNKNOWN, text));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
    let level = if args.raise { level.max(newest) } else { level };
    let mut out = io::stdout().lock();
    match args.connect.output {
        OutputFormat::Text => {
            writeln!(out, "feature level {}: {}", level.get(), describe_feature_level(level))?;
            if level < newest {
                let newest = newest.get();
                writeln!(
                    out,
                    "this release supports level {newest}: see `zabkeeper upgrade --help`"
                )?;
            }
        }
        OutputFormat::Json => {
            let json = json!({"feature_level": level.get(), "newest": newest.get()});
            output::print_json(&mut out, json)?;
        }
    }
    Ok(())
}

fn describe_feature_level(level: Version) -> &'static str {
    if level < MIN_RECONFIG_LEVEL {
        "the members cannot change"
    } else if level < ZOOKEEPER_FEATURE_LEVEL {
        "ZooKeeper clients cannot connect"
    } else if level < LARGE_VALUES_FEATURE_LEVEL {
        "keys cannot be undeleted, values have at most 1 MiB, and new sessions cannot move back to \
         ZooKeeper"
    } else if level < COMPRESSION_FEATURE_LEVEL {
        "large values are stored without compression"
    } else {
        "all features of this release"
    }
}

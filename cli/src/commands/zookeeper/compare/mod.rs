//! `zookeeper compare`: reports the differences between the trees of two servers.

mod comparison;
mod finding;
mod report;

use super::remote::{
    NodeRead, RemoteArgs, SIDE_A, SIDE_B, SecurityArgs, Session, Subtree, TreeWalk,
};
use crate::connect_string::{ConnectString, parse_node_path};
use crate::exit::Failure;
use crate::output::{OutputFormat, excerpt};
use clap::Args;
use comparison::{Comparison, Ignored};
use report::Report;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper compare old1:2181,old2:2181 new1:2181 --digest-file super.txt
  zabkeeper zookeeper compare old1:2281 new1:2181 --a-tls-ca ca.crt --ignore ephemeral

With the prefix a- or b-, an option for credentials or TLS applies to one side: --a-digest-file,
--b-tls-ca. So does a variable with the suffix _A or _B.

The exit code is 0 if the trees are equal, and 1 if they differ. Every other code means that they
could not be compared completely.")]
pub(super) struct CompareArgs {
    /// The first server or ensemble: HOST:PORT,HOST:PORT... with an optional /CHROOT
    #[arg(value_parser = ConnectString::parse)]
    a: ConnectString,
    /// The second one
    #[arg(value_parser = ConnectString::parse)]
    b: ConnectString,
    /// Compare only this node and its descendants
    #[arg(long, default_value = "/", value_parser = parse_node_path)]
    path: String,
    /// Differences that are expected, separated by commas
    #[arg(long, value_name = "KIND,...", value_enum, value_delimiter = ',')]
    ignore: Vec<Ignored>,
    /// The format of results
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    security_a: SecurityArgs<SIDE_A>,
    #[command(flatten)]
    security_b: SecurityArgs<SIDE_B>,
}

pub(super) fn run(args: &CompareArgs) -> Result<(), Failure> {
    let options_a = args.remote.load_side(&args.security_a)?;
    let options_b = args.remote.load_side(&args.security_b)?;
    // A new session advances the zxid, and both sides may be servers of the same ensemble.
    let mut a = Session::open(&args.a.hosts, &options_a)?;
    let mut b = Session::open(&args.b.hosts, &options_b)?;
    let first_zxids = [a.sync()?, b.sync()?];

    let subtrees = [
        Subtree { session: &mut a, root: &args.a.chroot },
        Subtree { session: &mut b, root: &args.b.chroot },
    ];
    let mut walk = TreeWalk::new(subtrees, &args.path)?;
    let mut comparison = Comparison::new(&args.ignore);
    let mut report = Report::new(args.output);
    while let Some(visit) = walk.next_visit()? {
        let is_missing = visit.reads.iter().all(|read| matches!(read, NodeRead::Missing));
        if is_missing && visit.path == args.path {
            return Err(Failure::usage(format_args!(
                "neither side has {}; check --path and the chroots. /zookeeper is never compared",
                excerpt(&args.path)
            )));
        }
        report.add_node(&comparison.visit(&visit))?;
    }
    let last_zxids = [a.sync()?, b.sync()?];
    let has_changed = [0, 1].map(|side| first_zxids[side] != last_zxids[side]);
    report.finish(comparison.ignored_differences(), has_changed)
}

//! Command line of `zabkeeper lock` and `elect`, and the part that `register` shares.

use crate::duration;
use crate::options::ConnectOptions;
use clap::Args;
use std::ffi::OsString;
use std::time::Duration;

/// Arguments of `lock` and `elect`
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper lock jobs/report -- ./report.sh             # waits until the key is free
  zabkeeper lock jobs/report --fair -- ./report.sh      # or waits for its turn in a queue
  zabkeeper lock jobs/report --wait 0 -- ./report.sh    # or gives up at once: exit code 1
  zabkeeper elect leaders/scheduler -- ./scheduler      # on every machine; one of them runs it
  zabkeeper get leaders/scheduler                       # the elected process, as machine:process

The key exists while the command runs. The command gets ZABKEEPER_KEY, and ZABKEEPER_TOKEN: a number
that is higher than that of all earlier holders. Services that refuse lower numbers than the highest
one they have seen are safe from late work. A transaction can check the number, too:
  if jobs/report revision 17
  then set jobs/result done

If this machine loses the ensemble, the command gets SIGTERM and then SIGKILL, before anybody else
can have the key. After a suspension, it gets SIGKILL at once if somebody else may have the key.
`lock` then ends with exit code 4, and `elect` tries again. Otherwise the exit code is that of the
command.

The key is released when all processes of the command have ended. Background processes that outlive
the command are stopped. If zabkeeper itself is killed, so is the command.")]
pub(crate) struct LockArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// Give up if the key is not free within this time; 0 to try once [default: wait as long as it
    /// takes]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_timeout_or_zero)]
    pub(crate) wait: Option<Duration>,
    /// Wait in the queue KEY.lock-queue, in the order of arrival. Waiters without this option are
    /// served in no particular order, and can overtake the queue
    #[arg(long)]
    pub(crate) fair: bool,
    /// The value of the key, for others to read [default: machine:process]
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(crate) value: Option<OsString>,
    #[command(flatten)]
    pub(crate) program: ProgramArgs,
}

/// The program to run while the key exists, and the options of the session that owns the key.
#[derive(Args, Debug)]
pub(crate) struct ProgramArgs {
    /// Delete the key if this machine loses contact with the ensemble for TIME (1s to 1d)
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse_session_timeout)]
    pub(crate) session: Duration,
    /// When the command exits, let its background processes continue without the key
    #[arg(long)]
    pub(crate) keep_background: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

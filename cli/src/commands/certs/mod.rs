//! `certs`: a small certificate authority for an ensemble.

pub(crate) mod args;
mod issue;
mod renew;
mod replace;
mod report;
mod show;

use crate::certs_dir::CertsDir;
use crate::exit::Failure;
use args::{CertsArgs, CertsCommand};
use zabkeeper_server::certs::Subject;

pub(crate) fn run(args: &CertsArgs) -> Result<(), Failure> {
    let base = CertsDir::new(&args.dir);
    match &args.command {
        CertsCommand::Init { ensemble, issue } => issue::init(&base, ensemble, issue),
        CertsCommand::Node { hosts, out, issue } => {
            issue::issue(&base, Subject::Node(hosts.clone()), out.as_deref(), issue)
        }
        CertsCommand::Client { name, out, issue } => {
            issue::issue(&base, Subject::Client(name.clone()), out.as_deref(), issue)
        }
        CertsCommand::Show { file, output } => show::run(file, *output),
        CertsCommand::Renew { dirs, valid_for, output } => {
            renew::run(&base, dirs, *valid_for, *output)
        }
        CertsCommand::ReplaceCa(args) if args.finish => replace::finish(&base, args),
        CertsCommand::ReplaceCa(args) => replace::start(&base, args),
    }
}

//! Output of `zabkeeper dev`: text for people, or one JSON object per line.

use super::chaos::{Chaos, FiredFault};
use crate::certs_dir::CertsDir;
use crate::local_ensemble::child::NodeProcess;
use crate::local_ensemble::layout::{EnsembleLayout, NodeSpec};
use crate::local_ensemble::tls::TlsDirs;
use crate::nonblocking_writer::NonblockingWriter;
use crate::options::{CONFIG_ENV_VAR, ENDPOINTS_ENV_VAR};
use crate::output::{OutputFormat, escape_for_terminal, escape_json, pluralize, shell_quote};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::time::Duration;
use zabkeeper_server::certs::CA_FILE;

/// Time limit for writing the remaining output before the process ends.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
const JAVA_TLS_OPTIONS: &str = "-Dzookeeper.client.secure=true \
    -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
    -Dzookeeper.ssl.keyStore.location=client.pem -Dzookeeper.ssl.trustStore.location=ca.crt \
    -Dzookeeper.ssl.trustStore.type=PEM";

/// Writes events to stdout. Never blocks, even if nobody reads the output.
#[derive(Debug)]
pub(super) struct DevOutput {
    format: OutputFormat,
    stdout: NonblockingWriter,
}

impl DevOutput {
    pub(super) fn new(format: OutputFormat) -> io::Result<Self> {
        Ok(Self { format, stdout: NonblockingWriter::new("out", io::stdout())? })
    }

    /// Prints `text`, but only in the text format.
    pub(super) fn print_text(&self, text: &str) {
        if self.format == OutputFormat::Text {
            self.write_line(&escape_for_terminal(text.as_bytes()));
        }
    }

    fn print_json(&self, event: &Value) {
        if self.format == OutputFormat::Json {
            self.write_line(&escape_json(event));
        }
    }

    fn write_line(&self, text: &str) {
        self.stdout.write_lines(format!("{text}\n").as_bytes());
    }

    /// Reports that all processes were started.
    pub(super) fn report_started(&self, layout: &EnsembleLayout, nodes: &[NodeProcess]) {
        let retention = match layout.temp_dir {
            Some(_) => "removed at the end; keep it with --data-dir DIR",
            None => "kept",
        };
        self.print_text(&format!(
            "Zabkeeper: {} on this machine.\nData, configuration and logs: {} ({retention})",
            pluralize(nodes.len(), "node"),
            layout.dir.display()
        ));
        // With `--chaos`, only the layout has the ZooKeeper addresses that clients should use.
        for (node, spec) in nodes.iter().zip(&layout.specs) {
            self.print_text(&format!(
                "  {}  pid {:<8} clients {:<16} ZooKeeper {}",
                node.spec.name, node.pid, node.spec.endpoint, spec.zookeeper_addr
            ));
        }
    }

    /// Reports the first successful write.
    pub(super) fn report_ready(
        &self,
        layout: &EnsembleLayout,
        nodes: &[NodeProcess],
        leader: &str,
        elapsed: Duration,
        chaos: Option<&Chaos>,
        without_history: &[String],
    ) {
        let leader_name = nodes.iter().find(|node| node.spec.endpoint == leader);
        let leader_name = leader_name.map(|node| node.spec.name.as_str());
        let node_objects: Vec<_> = nodes
            .iter()
            .zip(&layout.specs)
            .map(|(node, spec)| {
                json!({
                    "node": node.spec.name,
                    "pid": node.pid,
                    "endpoint": node.spec.endpoint,
                    "zookeeper": (!spec.has_tls).then_some(&spec.zookeeper_addr),
                    "zookeeper_tls": spec.has_tls.then_some(&spec.zookeeper_addr),
                    "admin": admin_url(layout, &node.spec),
                    "config": path_text(&node.spec.config_file),
                    "log": path_text(&node.spec.log_file),
                })
            })
            .collect();
        let mut event = json!({
            "event": "ready",
            "endpoints": layout.endpoints(),
            "zookeeper": layout.tls_dirs.is_none().then(|| layout.zookeeper_hosts()),
            "zookeeper_tls": layout.tls_dirs.is_some().then(|| layout.zookeeper_hosts()),
            "data_dir": path_text(&layout.dir),
            "leader": leader_name,
            "nodes": node_objects,
        });
        if let Some(dirs) = &layout.tls_dirs {
            event["tls"] = path_text(&dirs.admin).into();
        }
        if let Some(chaos) = chaos {
            event["chaos"] = json!({"control": chaos.control_url, "seed": chaos.seed});
        }
        if !without_history.is_empty() {
            event["without_history"] = without_history.into();
        }
        self.print_json(&event);
        for name in without_history {
            self.print_text(&format!(
                "{name} records no history yet; its log says why. Until it does, `history` and \
                 `undelete` miss changes."
            ));
        }
        self.print_text(&format!(
            "A write works after {:.1} s{}.",
            elapsed.as_secs_f64(),
            leader_name.map(|name| format!("; {name} leads")).unwrap_or_default()
        ));
        self.print_next_steps(layout);
        if let Some(Chaos { control_url, seed, .. }) = chaos {
            let mode = seed.map_or(" on request".to_owned(), |seed| format!(", seed {seed}"));
            self.print_text(&format!("Injecting faults{mode}. Control: {control_url}"));
        }
        self.print_text("Ctrl-C stops all nodes.");
    }

    fn print_next_steps(&self, layout: &EnsembleLayout) {
        self.print_text("Try in another terminal:");
        if let Some(dirs) = &layout.tls_dirs {
            self.print_text(&format!("  export ZABKEEPER_TLS={}", quoted_path(&dirs.admin)));
        }
        let Some(first_node) = layout.specs.first() else { return };
        let is_set = |name| std::env::var_os(name).is_some();
        // The commands below must not reach another ensemble.
        if !layout.uses_default_ports() || is_set(ENDPOINTS_ENV_VAR) || is_set(CONFIG_ENV_VAR) {
            self.print_text(&format!("  export ZABKEEPER_ENDPOINTS={}", layout.endpoints()));
            let config = quoted_path(&first_node.config_file);
            self.print_text(&format!("  export ZABKEEPER_CONFIG={config}"));
        }
        for command in ["set answer 42", "get answer", "status"] {
            self.print_text(&format!("  {} {command}", program_name()));
        }
        let hosts = layout.zookeeper_hosts();
        self.print_text(&format!("Connect string for ZooKeeper's clients: {hosts}"));
        if let Some(dirs) = &layout.tls_dirs {
            self.print_zookeeper_tls_steps(&hosts, &dirs.admin);
            self.print_tls_steps(layout, dirs);
        } else {
            let url = admin_url(layout, first_node);
            self.print_text(&format!("See all nodes in a browser: {url}"));
        }
    }

    fn print_zookeeper_tls_steps(&self, hosts: &str, client_dir: &Path) {
        self.print_text(&format!(
            "They need TLS and a certificate. With kazoo, and with ZooKeeper's own shell:\n  \
             cd {}\n  \
             KazooClient('{hosts}', use_ssl=True, ca='ca.crt', certfile='client.crt', \
             keyfile='client.key')\n  \
             cat client.key client.crt > client.pem\n  \
             CLIENT_JVMFLAGS='{JAVA_TLS_OPTIONS}' zkCli.sh -server {hosts}",
            quoted_path(client_dir)
        ));
    }

    fn print_tls_steps(&self, layout: &EnsembleLayout, dirs: &TlsDirs) {
        self.print_text(&format!(
            "ZABKEEPER_TLS makes you admin. The CA is in {}. Issue another certificate:\n  \
             {} certs client alice --dir {}",
            CertsDir::new(&layout.dir).authority_dir().display(),
            program_name(),
            quoted_path(&layout.dir)
        ));
        if let Some(spec) = layout.specs.first() {
            self.print_text(&format!(
                "See all nodes in a browser, with a token from `{} user add NAME`: {}\n\
                 The browser must trust {}.",
                program_name(),
                admin_url(layout, spec),
                dirs.admin.join(CA_FILE).display()
            ));
        }
    }

    /// Reports a node that ended. If `can_restart` is true, also prints the command that starts it
    /// again.
    pub(super) fn report_exited(&self, node: &NodeProcess, description: &str, can_restart: bool) {
        let spec = &node.spec;
        let tail = node.log_tail();
        self.print_json(
            &json!({"event": "ended", "node": spec.name, "how": description, "log_tail": tail}),
        );
        self.print_text(&format!(
            "{} (pid {}) ended: {description}. The end of {}:",
            spec.name,
            node.pid,
            spec.log_file.display()
        ));
        for line in tail {
            self.print_text(&format!("  | {line}"));
        }
        if !can_restart {
            return;
        }
        self.print_text(&format!(
            "Start it again with:\n  {} server --config {} --data-dir {} --admin-addr {} {} {}",
            program_name(),
            quoted_path(&spec.config_file),
            quoted_path(&spec.data_dir),
            spec.admin_addr,
            spec.zookeeper_option(),
            spec.zookeeper_addr
        ));
    }

    pub(super) fn report_fault(&self, fault: &FiredFault) {
        let mut event = fault.to_json();
        event["event"] = "fault".into();
        self.print_json(&event);
        self.print_text(&fault.to_string());
    }

    pub(super) fn report_restarted(&self, node: &NodeProcess) {
        let (name, pid) = (&node.spec.name, node.pid);
        self.print_json(&json!({"event": "restarted", "node": name, "pid": pid}));
        self.print_text(&format!("{name} runs again, with pid {pid}."));
    }

    /// Reports a node that stopped because it was asked to.
    pub(super) fn report_stopped(&self, node: &NodeProcess, description: &str) {
        let name = &node.spec.name;
        self.print_json(&json!({"event": "stopped", "node": name, "how": description}));
        self.print_text(&format!("{name} stopped: {description}."));
    }
}

/// Converts a path to text. Bytes that are not UTF-8 are replaced.
fn path_text(path: &Path) -> Cow<'_, str> {
    path.to_string_lossy()
}

/// The name with which this program was called, for commands that users can copy.
fn program_name() -> String {
    let name = std::env::args_os().next().filter(|name| !name.is_empty());
    shell_quote(&name.unwrap_or_else(|| "zabkeeper".into()).to_string_lossy())
}

fn quoted_path(path: &Path) -> String {
    shell_quote(&path_text(path))
}

fn admin_url(layout: &EnsembleLayout, spec: &NodeSpec) -> String {
    let scheme = if layout.tls_dirs.is_some() { "https" } else { "http" };
    format!("{scheme}://{}/", spec.admin_addr)
}

impl Drop for DevOutput {
    fn drop(&mut self) {
        self.stdout.flush(FINAL_FLUSH_TIMEOUT);
    }
}

//! Remarks on what a node does differently from ZooKeeper. They are made from the node's final
//! options, because `zabkeeper.settings` and the machine can change what `zoo.cfg` says.

use super::server_config::ZkServerConfig;
use zabkeeper_core::types::Micros;
use zabkeeper_server::ClientLimits;
use zabkeeper_server::settings::Settings;
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, ZooConfig};

pub(crate) fn remarks_on_options(
    server: &ZkServerConfig,
    settings: &Settings,
) -> Result<Vec<Diagnostic>, Diagnostic> {
    let config = &server.config;
    let limits = ClientLimits::of(settings);
    let texts = [
        words_remark(config, settings),
        admin_server_remark(settings),
        (!config.has_extended_types)
            .then(|| "extendedTypesEnabled is off, but clients can create TTL nodes".to_owned()),
        Some(capacity_remark(limits)),
        address_remark(config, settings, limits),
        sync_limit_remark(config, settings, limits),
    ];
    let value =
        value_remark(server.flags.requested_buffer_bytes()?, settings.node().net.value_bytes);
    let advice = texts.into_iter().flatten().map(|text| server.file.advice(text));
    Ok(value.map(|text| server.file.diagnostic(text)).into_iter().chain(advice).collect())
}

fn words_remark(config: &ZooConfig, settings: &Settings) -> Option<String> {
    let words = &settings.zookeeper().filter(|_| config.words.is_none())?.words;
    Some(format!(
        "without a whitelist, the node answers {words}; if your monitoring needs stat, cons, wchs \
         or dump, which ZooKeeper 3.4 answered, list all words in 4lw.commands.whitelist"
    ))
}

fn admin_server_remark(settings: &Settings) -> Option<String> {
    let addr = settings.zookeeper()?.admin_server_addr.as_ref()?;
    Some(format!(
        "the node's AdminServer listens on {addr}, without TLS or logins. It has only the commands \
         ruok, isro and monitor, not stat, srvr, connections, leader or snapshot. To close it, set \
         admin.enableServer=false"
    ))
}

fn value_remark(max_buffer_bytes: Option<u64>, value_bytes: usize) -> Option<String> {
    // ZooKeeper's default is one byte below a node's.
    let bytes = max_buffer_bytes.filter(|bytes| bytes.abs_diff(value_bytes as u64) > 1)?;
    Some(format!(
        "jute.maxbuffer is {bytes}, but the node's limit for a value or multi is {value_bytes} \
         bytes (Limits.ValueBytes)"
    ))
}

fn capacity_remark(limits: ClientLimits) -> String {
    let ClientLimits { connections, connections_per_address, watches, .. } = limits;
    let connection_limit = if limits.lacks_descriptors {
        "the limit for descriptors (`ulimit -Hn`, LimitNOFILE)"
    } else {
        "maxCnxns (Limits.Clients)"
    };
    let watch_limit = if limits.lacks_memory { "its memory" } else { "ZooKeeper.WatchBytes" };
    format!(
        "a node on this machine accepts {connections} connections on all its ports, \
         {connections_per_address} of them from one address, and up to {watches} watches on \
         paths of 100 bytes; if the whole ensemble has more, raise {connection_limit} or \
         {watch_limit}"
    )
}

fn address_remark(config: &ZooConfig, settings: &Settings, limits: ClientLimits) -> Option<String> {
    if config.has_max_clients_per_address || settings.node().net.max_clients_per_addr.is_some() {
        return None;
    }
    let protection = match limits.fair_share {
        Some(count) => format!(
            "A node does so only when it is full: it then admits addresses with fewer than {count} \
             at the expense of the address that has the most"
        ),
        None => "To keep that protection, set Limits.ClientsPerAddress".to_owned(),
    };
    Some(format!(
        "without maxClientCnxns, ZooKeeper limits the connections of each address. {protection}"
    ))
}

fn sync_limit_remark(
    config: &ZooConfig,
    settings: &Settings,
    limits: ClientLimits,
) -> Option<String> {
    let to_millis = |duration: Micros| duration.get() / 1000;
    (config.sync_ticks.is_some() && config.servers.len() > 1).then(|| {
        format!(
            "syncLimit: clients stay connected for up to {} ms without a leader, but may give up \
             after a third of their session timeout. A silent node counts as failed after {} ms; \
             on a slow network, raise Timeouts.SyncMs",
            to_millis(limits.leader_wait),
            to_millis(settings.node().core.timeouts.sync)
        )
    })
}

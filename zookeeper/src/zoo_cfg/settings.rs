//! The settings of `zoo.cfg` that have an equivalent in Zabkeeper.

use super::autocreate::AutocreateSettings;
use super::diagnostic::{Diagnostic, Location};
use super::differences::{curator_remark, take_differences};
use super::encoding::decode_text;
use super::http::HttpSettings;
use super::logins::LoginSettings;
use super::properties::{Properties, Property};
use super::quorum_tls::QuorumTls;
use super::server::{Host, SERVER_KEY_PREFIX, Server, parse_tls_address};
use super::tls::TlsPort;
use super::unsupported::{
    AUTH_PROVIDER_KEY_PREFIX, SASL_PROVIDER_CLASS, X509_PROVIDER_CLASS, ambiguous_key_error,
    is_refused, keys_in_effect, lost_restriction_error, quorum_security_error,
    unsupported_key_error,
};
use crate::codec::FOUR_LETTER_WORDS;
use crate::words::{ALTERNATIVES, is_implemented};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use zabkeeper_tree::api::{MAX_SESSION_MILLIS, MIN_SESSION_MILLIS};

/// The key that names the file with the `server.N` lines.
pub const DYNAMIC_FILE_KEY: &str = "dynamicConfigFile";

const READ_ONLY_KEY: &str = "readonlymode.enabled";

/// ZooKeeper's default, although its sample file has 2,000.
const DEFAULT_TICK_MILLIS: i64 = 3_000;
const MIN_SESSION_TICKS: i64 = 2;
const MAX_SESSION_TICKS: i64 = 20;
/// Leaves room for the two ports below, and for further servers on the same machine.
const REQUEST_PORTS: RangeInclusive<i64> = 3..=60_000;
const MAX_JAVA_INT: i64 = i32::MAX as i64;

/// The configuration of a ZooKeeper server.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ZooConfig {
    /// `dataDir`.
    pub data_dir: Property,
    /// `-Dznode.container.checkIntervalMs`.
    pub container_delay_millis: Option<u64>,
    /// True for an ensemble with `-Dreadonlymode.enabled` and `localSessionsEnabled`.
    pub has_read_only_mode: bool,
    /// `clientPortAddress`.
    pub client_host: Option<Host>,
    /// `clientPort`.
    pub client_port: Option<u16>,
    /// `secureClientPort`.
    pub tls: Option<TlsPort>,
    /// `sslQuorum`.
    pub quorum_tls: Option<QuorumTls>,
    /// The line `authProvider.N` that enables the scheme `sasl`.
    pub sasl_provider: Option<Location>,
    /// The range of session timeouts, within the range that Zabkeeper allows.
    pub session_millis: RangeInclusive<u64>,
    /// `tickTime`, or its default.
    pub tick_millis: u64,
    /// `initLimit`, which a node only reports.
    pub init_ticks: Option<u64>,
    /// `syncLimit`.
    pub sync_ticks: Option<u64>,
    /// `clientPortListenBacklog`, which a node only reports.
    pub listen_backlog: Option<i32>,
    /// The allowed four-letter words, or `*`. `None` if the file does not list them.
    pub words: Option<Vec<String>>,
    /// `maxClientCnxns`, unless it is absent or unlimited.
    pub max_clients_per_address: Option<u64>,
    /// True if the file has `maxClientCnxns`, even if that removes the limit.
    pub has_max_clients_per_address: bool,
    /// `maxCnxns`, unless it is absent or unlimited.
    pub max_clients: Option<u64>,
    /// `quorumListenOnAllIPs`.
    pub listens_on_all_ips: bool,
    /// The members, sorted by id. Empty for a standalone server.
    pub servers: Vec<Server>,
    /// What the user should know, including the keys that were ignored.
    pub remarks: Vec<Diagnostic>,
    /// `dataLogDir`.
    pub log_dir: Option<Property>,
    /// `datadir.autocreate` and `db.autocreate`.
    pub autocreate: AutocreateSettings,
    /// `extendedTypesEnabled`.
    pub has_extended_types: bool,
    /// Required logins and super users.
    pub logins: LoginSettings,
    /// The AdminServer and the metrics.
    pub http: HttpSettings,
    /// `zabkeeper.settings`.
    pub settings_file: Option<String>,
    /// `zabkeeper.requestPort`.
    pub request_port: Option<u16>,
    /// `zabkeeper.reloadServers`.
    pub reloads_servers: bool,
    /// `zabkeeper.earlyCommit`.
    pub early_commit: Option<bool>,
    /// Errors for the keys that have no equivalent.
    pub unsupported: Vec<Diagnostic>,
    /// Errors for the keys whose equivalent is TLS between the nodes.
    pub quorum_security: Vec<Diagnostic>,
    /// Errors for further keys that a node cannot enforce. [`Self::new`] accepts these.
    pub lost_restrictions: Vec<Diagnostic>,
    /// The keys that ZooKeeper may have read differently. [`Self::new`] accepts these too.
    pub ambiguous_keys: Vec<Diagnostic>,
    /// The TLS ports in the lines `server.N`, by their keys.
    tls_addresses: BTreeMap<String, (Option<Host>, u16)>,
}

impl ZooConfig {
    /// Interprets `zoo.cfg`, and the file that its [`DYNAMIC_FILE_KEY`] names. Reports all
    /// unsupported keys at once.
    pub fn new(main: Properties, dynamic: Option<Properties>) -> Result<Self, Vec<Diagnostic>> {
        let keys = keys_in_effect(&main, dynamic.as_ref());
        let unsupported = keys.iter().copied().filter_map(unsupported_key_error);
        let errors: Vec<_> = quorum_security_error(&keys).into_iter().chain(unsupported).collect();
        if !errors.is_empty() {
            return Err(errors);
        }
        Self::with_unsupported_keys(main, dynamic).map_err(|error| vec![error])
    }

    /// Like [`Self::new`], but fails only for an invalid value.
    pub fn with_unsupported_keys(
        mut main: Properties,
        dynamic: Option<Properties>,
    ) -> Result<Self, Diagnostic> {
        let keys = keys_in_effect(&main, dynamic.as_ref());
        let quorum_security = Vec::from_iter(quorum_security_error(&keys));
        let refused_keys: BTreeSet<String> = keys
            .iter()
            .filter(|property| is_refused(property))
            .map(|property| property.key.clone())
            .collect();
        let [unsupported, lost_restrictions, ambiguous_keys] =
            [unsupported_key_error, lost_restriction_error, ambiguous_key_error]
                .map(|error_for| keys.iter().copied().filter_map(error_for).collect());
        let lines = || dynamic.as_ref().unwrap_or(&main).iter();
        let tls_addresses =
            lines().filter_map(|it| Some((it.key.clone(), parse_tls_address(it)?))).collect();
        let tls_line = lines().find_map(|it| parse_tls_address(it).map(|_| it.location.clone()));
        let mut remarks = main.take_remarks();
        let data_dir = main.take("dataDir").ok_or_else(|| missing_data_dir_error(&main))?;
        let servers = match dynamic {
            Some(dynamic) => dynamic_servers(dynamic, &refused_keys, &mut remarks)?,
            None => take_servers(&mut main, &mut remarks)?,
        };
        main.take(DYNAMIC_FILE_KEY);
        let client_host = main
            .take("clientPortAddress")
            .map(|property| property.value.parse().map_err(|error| property.invalid(error)));
        let client_port = take_number(&mut main, "clientPort", 0..=u16::MAX.into())?;
        let has_max_clients_per_address =
            main.get("maxClientCnxns").is_some_and(|property| !property.value.is_empty());
        let max_clients_per_address = take_connection_limit(&mut main, "maxClientCnxns")?;
        let max_clients = take_connection_limit(&mut main, "maxCnxns")?;
        let tls = TlsPort::take(&mut main, tls_line)?;
        let sasl_provider = take_auth_providers(&mut main, tls.is_some(), &mut remarks);
        // Unlike other keys, this one has an effect if it is empty.
        let whitelist = main.get("4lw.commands.whitelist").cloned();
        main.take("4lw.commands.whitelist");
        let tick_millis =
            take_number(&mut main, "tickTime", 1..=MAX_JAVA_INT)?.unwrap_or(DEFAULT_TICK_MILLIS);
        let sync_ticks = peek_ticks(&main, "syncLimit");
        if sync_ticks.is_some() {
            main.take("syncLimit");
        }
        let http = HttpSettings::take(&mut main, &mut remarks)?;
        let allows_isro = main.get(READ_ONLY_KEY).is_some_and(is_true);
        let mut config = Self {
            data_dir,
            client_host: client_host.transpose()?,
            client_port: client_port.and_then(|it| u16::try_from(it).ok()).filter(|it| *it > 0),
            tls,
            quorum_tls: QuorumTls::take(&mut main),
            sasl_provider,
            session_millis: take_session_millis(&mut main, tick_millis, &mut remarks)?,
            tick_millis: tick_millis.cast_unsigned(),
            init_ticks: peek_ticks(&main, "initLimit"),
            sync_ticks,
            listen_backlog: main
                .get("clientPortListenBacklog")
                .and_then(|property| property.value.parse().ok()),
            container_delay_millis: take_container_delay(&mut main),
            has_read_only_mode: servers.len() > 1 && take_read_only_mode(&mut main),
            words: whitelist.map(|it| parse_words(&it, allows_isro, &mut remarks)),
            max_clients_per_address,
            has_max_clients_per_address,
            max_clients,
            listens_on_all_ips: main
                .take("quorumListenOnAllIPs")
                .is_some_and(|property| property.value.eq_ignore_ascii_case("true")),
            servers,
            remarks,
            log_dir: main.get("dataLogDir").filter(|it| !it.value.is_empty()).cloned(),
            autocreate: AutocreateSettings::take(&mut main),
            has_extended_types: main
                .take("extendedTypesEnabled")
                .is_some_and(|it| it.value.eq_ignore_ascii_case("true")),
            logins: LoginSettings::take(&mut main)?,
            http,
            settings_file: main.take("zabkeeper.settings").map(|property| property.value),
            request_port: take_number(&mut main, "zabkeeper.requestPort", REQUEST_PORTS)?
                .map(|port| port as u16),
            reloads_servers: main.take_if_true("zabkeeper.reloadServers")?.is_some(),
            early_commit: main.take_switch("zabkeeper.earlyCommit")?.map(|(is_on, _)| is_on),
            unsupported,
            quorum_security,
            lost_restrictions,
            ambiguous_keys,
            tls_addresses,
        };
        // A mistyped `zabkeeper.settings` could leave TLS off.
        config.lost_restrictions.extend(main.take_with_prefix("zabkeeper.").iter().map(|it| {
            let text = format!(
                "{}: write zabkeeper.settings, .requestPort, .reloadServers or .earlyCommit",
                it.key
            );
            it.location.diagnostic(text)
        }));
        drop_keys(&mut main, &refused_keys);
        config.remarks.extend(curator_remark(&main, &config.servers));
        config.remarks.extend(take_differences(&mut main));
        config.remarks.extend(ignored_keys_remark(&main));
        Ok(config)
    }

    /// [`Self::tls`] for the server with this number, whose line may have the port.
    pub fn tls_of(&self, server_id: u32) -> Option<TlsPort> {
        let mut tls = self.tls.clone()?;
        if let Some((host, port)) =
            self.tls_addresses.get(&format!("{SERVER_KEY_PREFIX}{server_id}"))
        {
            tls.host = host.clone().filter(|host| !host.is_wildcard()).or(tls.host);
            tls.port = *port;
        }
        (tls.port > 0 || tls.has_port_unification).then_some(tls)
    }
}

/// Parses the file `myid`.
pub fn parse_myid(file_name: &str, bytes: &[u8]) -> Result<u32, Diagnostic> {
    let text = decode_text(bytes);
    text.lines().next().and_then(|line| line.trim().parse().ok()).ok_or_else(|| {
        let text = if text.contains('\0') {
            "the file is not text, or has UTF-16 without a byte order mark; save it as UTF-8"
        } else {
            "the first line must be the number of this server; correct it"
        };
        Location::file(file_name).at_line(1).diagnostic(text)
    })
}

fn missing_data_dir_error(main: &Properties) -> Diagnostic {
    match main.iter().find(|property| property.key.eq_ignore_ascii_case("dataDir")) {
        Some(Property { key, location, .. }) => {
            location.diagnostic(format!("keys are case-sensitive; write {key} as dataDir"))
        }
        None => {
            main.file().diagnostic("dataDir is missing; name the zoo.cfg that ZooKeeper runs with")
        }
    }
}

fn take_number(
    properties: &mut Properties,
    key: &str,
    range: RangeInclusive<i64>,
) -> Result<Option<i64>, Diagnostic> {
    properties.take(key).map(|property| property.number(range)).transpose()
}

/// An invalid value counts as absent, because earlier releases have started with it.
fn peek_ticks(main: &Properties, key: &str) -> Option<u64> {
    main.get(key)?.number(1..=MAX_JAVA_INT).ok().map(i64::cast_unsigned)
}

fn take_connection_limit(main: &mut Properties, key: &str) -> Result<Option<u64>, Diagnostic> {
    let limit = take_number(main, key, -MAX_JAVA_INT..=MAX_JAVA_INT)?;
    Ok(limit.filter(|it| *it > 0).map(i64::cast_unsigned))
}

fn dynamic_servers(
    mut dynamic: Properties,
    refused_keys: &BTreeSet<String>,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Vec<Server>, Diagnostic> {
    remarks.extend(dynamic.take_remarks());
    let servers = take_servers(&mut dynamic, remarks)?;
    if servers.is_empty() {
        let text = format!("no line begins with server.N; correct {DYNAMIC_FILE_KEY}");
        return Err(dynamic.file().diagnostic(text));
    }
    dynamic.take("version");
    drop_keys(&mut dynamic, refused_keys);
    remarks.extend(ignored_keys_remark(&dynamic));
    Ok(servers)
}

fn take_servers(
    properties: &mut Properties,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Vec<Server>, Diagnostic> {
    let lines = properties.take_with_prefix(SERVER_KEY_PREFIX);
    let mut servers: Vec<Server> =
        lines.iter().map(|line| Server::parse(line, remarks)).collect::<Result<_, _>>()?;
    servers.sort_by_key(|server| server.id);
    if let Some([first, second]) = servers.array_windows().find(|[a, b]| a.id == b.id) {
        let text = format!("{} has the id {} too; remove one line", first.location, first.id);
        return Err(second.location.diagnostic(text));
    }
    Ok(servers)
}

/// Returns the line of the provider for SASL. The other providers need no setting.
fn take_auth_providers(
    main: &mut Properties,
    has_tls_port: bool,
    remarks: &mut Vec<Diagnostic>,
) -> Option<Location> {
    let providers = main.take_with_prefix(AUTH_PROVIDER_KEY_PREFIX);
    let find = |class: &str| providers.iter().find(|provider| provider.value.ends_with(class));
    if !has_tls_port && let Some(provider) = find(X509_PROVIDER_CLASS) {
        let text = "there is no secureClientPort, so clients cannot set ACLs with the scheme x509";
        remarks.push(provider.location.diagnostic(text));
    }
    find(SASL_PROVIDER_CLASS).map(|provider| provider.location.clone())
}

fn take_session_millis(
    main: &mut Properties,
    tick_millis: i64,
    remarks: &mut Vec<Diagnostic>,
) -> Result<RangeInclusive<u64>, Diagnostic> {
    let mut take_millis = |key: &str, default_ticks: i64| {
        // -1 selects the default.
        let millis = take_number(main, key, -1..=MAX_JAVA_INT)?.filter(|millis| *millis >= 0);
        Ok(millis.unwrap_or(default_ticks * tick_millis).cast_unsigned())
    };
    let min = take_millis("minSessionTimeout", MIN_SESSION_TICKS)?;
    let max = take_millis("maxSessionTimeout", MAX_SESSION_TICKS)?;
    if min > max {
        return Err(main.file().diagnostic(format!(
            "the shortest session timeout ({min} ms) is above the longest ({max} ms); set both \
             minSessionTimeout and maxSessionTimeout"
        )));
    }
    let [low, high] = [min, max].map(|millis| millis.clamp(MIN_SESSION_MILLIS, MAX_SESSION_MILLIS));
    if (low, high) != (min, max) {
        remarks.push(main.file().diagnostic(format!(
            "session timeouts of {min} to {max} ms count as {low} to {high} ms, because they must \
             be between a second and a day"
        )));
    }
    Ok(low..=high)
}

/// ZooKeeper reads this setting only from a flag, and only if it is a number.
fn take_container_delay(main: &mut Properties) -> Option<u64> {
    const CHECK_INTERVAL_KEY: &str = "znode.container.checkIntervalMs";
    let flag = main.get(CHECK_INTERVAL_KEY).filter(|flag| !flag.location.is_in(main.file()))?;
    let millis = flag.value.parse::<i32>().ok().filter(|millis| *millis > 0)?;
    main.take(CHECK_INTERVAL_KEY);
    Some(millis.unsigned_abs().into())
}

/// ZooKeeper reads the first setting only from a flag, and the second only from the file.
fn take_read_only_mode(main: &mut Properties) -> bool {
    let is_in_file = |property: &Property| property.location.is_in(main.file());
    let flag = main.get(READ_ONLY_KEY).filter(|flag| !is_in_file(flag));
    let local_sessions = main.get("localSessionsEnabled").filter(|line| is_in_file(line));
    let is_enabled = flag.is_some_and(is_true) && local_sessions.is_some_and(is_true);
    if is_enabled {
        main.take(READ_ONLY_KEY);
    }
    is_enabled
}

fn is_true(property: &Property) -> bool {
    property.value.eq_ignore_ascii_case("true")
}

fn parse_words(
    property: &Property,
    allows_isro: bool,
    remarks: &mut Vec<Diagnostic>,
) -> Vec<String> {
    let names = property.value.split(',').map(str::trim).filter(|name| !name.is_empty());
    let is_listed = |word: &str| names.clone().any(|name| name == word || name == "*");
    let missing = FOUR_LETTER_WORDS.into_iter().filter(|it| is_listed(it) && !is_implemented(it));
    let missing: Vec<_> = missing.collect();
    if !missing.is_empty() {
        let missing = missing.join(", ");
        let text = format!("Zabkeeper does not implement these words: {missing}; {ALTERNATIVES}");
        remarks.push(property.location.diagnostic(text));
    }
    if is_listed("*") {
        return vec!["*".to_owned()];
    }
    let unknown: Vec<_> = names.clone().filter(|name| !FOUR_LETTER_WORDS.contains(name)).collect();
    if !unknown.is_empty() {
        let text = format!("ignored, since ZooKeeper has no such word: {}", unknown.join(", "));
        remarks.push(property.location.diagnostic(text));
    }
    // ZooKeeper always allows srvr, because its start script needs it.
    let is_allowed =
        |word: &&str| *word == "srvr" || (*word == "isro" && allows_isro) || is_listed(word);
    FOUR_LETTER_WORDS.into_iter().filter(is_allowed).map(str::to_owned).collect()
}

/// A key that has an error of its own must not also count as ignored.
fn drop_keys(properties: &mut Properties, keys: &BTreeSet<String>) {
    for key in keys {
        properties.take(key);
    }
}

/// The beginnings of common keys that only tune ZooKeeper's internals.
const TUNING_KEYS: [&str; 10] = [
    "autopurge.",
    "cnxTimeout",
    "commitLogCount",
    "electionAlg",
    "globalOutstandingLimit",
    "initLimit",
    "preAllocSize",
    "serverCnxnFactory",
    "snapCount",
    "standaloneEnabled",
];

fn ignored_keys_remark(properties: &Properties) -> Option<Diagnostic> {
    let keys: Vec<_> = properties.iter().map(|property| property.key.as_str()).collect();
    if keys.is_empty() {
        return None;
    }
    // Any other key may be a typing error.
    let is_tuning = |key: &&str| TUNING_KEYS.iter().any(|prefix| key.starts_with(prefix));
    let (file, text) = (properties.file(), format!("ignored keys: {}", keys.join(", ")));
    Some(if keys.iter().all(is_tuning) { file.note(text) } else { file.diagnostic(text) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn texts(diagnostics: &[Diagnostic]) -> Vec<String> {
        diagnostics.iter().map(ToString::to_string).collect()
    }

    fn parse(main: &str, dynamic: Option<&str>) -> Result<ZooConfig, Vec<String>> {
        let main = Properties::parse("f", format!("{main}\ndataDir=/d").as_bytes()).unwrap();
        let dynamic = dynamic.map(|text| Properties::parse("dynamic", text.as_bytes()).unwrap());
        ZooConfig::new(main, dynamic).map_err(|errors| texts(&errors))
    }

    #[test]
    fn session_timeouts_follow_the_tick() {
        for (text, expected, remark_count) in [
            ("", 6_000..=60_000, 0),
            ("tickTime=2000\nminSessionTimeout=-1", 4_000..=40_000, 0),
            ("minSessionTimeout=5000\nmaxSessionTimeout=90000", 5_000..=90_000, 0),
            ("tickTime=100\nmaxSessionTimeout=2147483647", 1_000..=86_400_000, 1),
        ] {
            let config = parse(text, None).unwrap();
            assert_eq!((config.session_millis, config.remarks.len()), (expected, remark_count));
        }
        assert!(
            parse("maxSessionTimeout=5000", None).unwrap_err()[0].contains("(6000 ms) is above")
        );
    }

    #[test]
    fn ticks_and_an_absent_limit_carry_over() {
        let config = parse("tickTime=2000\ninitLimit=10\nsyncLimit=5", None).unwrap();
        assert_eq!(
            (config.tick_millis, config.init_ticks, config.sync_ticks),
            (2000, Some(10), Some(5))
        );
        assert_eq!(texts(&config.remarks), ["f: ignored keys: initLimit"]);
        assert!(!config.has_max_clients_per_address);
        assert!(parse("maxClientCnxns=0", None).unwrap().has_max_clients_per_address);
    }

    #[test]
    fn refused_keys_are_not_listed_as_ignored() {
        let main =
            "dataDir=/d\nsslQuorum=true\nportUnification=false\nenforceQuota=true\noraclePath=/o";
        let dynamic = "server.1=a:1:2\nserver.2=b:1:2\nweight.1=2";
        let [main, dynamic] =
            [main, dynamic].map(|it| Properties::parse("f", it.as_bytes()).unwrap());
        let config = ZooConfig::with_unsupported_keys(main, Some(dynamic)).unwrap();
        assert_eq!(texts(&config.remarks), ["f: ignored keys: portUnification"]);
    }

    #[test]
    fn whitelist_always_has_srvr() {
        let words = |list| parse(&format!("4lw.commands.whitelist={list}"), None).unwrap().words;
        assert_eq!(words("ruok , mntr,ruok,reqs,").unwrap(), ["mntr", "ruok", "srvr"]);
        assert_eq!(words("").unwrap(), ["srvr"]);
        assert_eq!(words("stat, *").unwrap(), ["*"]);
    }

    #[test]
    fn dynamic_file_replaces_the_servers_of_the_main_file() {
        let dynamic = "server.10=b:1:2\nserver.9=c:1:2\nversion=100000000";
        let config = parse("server.1=a:1:2\ndynamicConfigFile=x", Some(dynamic)).unwrap();
        assert_eq!(config.servers.iter().map(|server| server.id).collect::<Vec<_>>(), [9, 10]);
        assert_eq!(texts(&config.remarks), ["f: ignored keys: server.1"]);
        assert!(parse("", Some("version=1")).unwrap_err()[0].starts_with("dynamic: no line"));
    }

    #[test]
    fn all_unsupported_keys_are_errors_without_their_values() {
        let main = "authProvider.1=secret\nsslQuorum=False\nSASLAuthenticationProvider.superPassword=secret\n\
                    zookeeper.DigestAuthenticationProvider.superDigest=secret";
        let errors = parse(main, Some("weight.1=2\nserver.1=a:1:2\nserver.2=b:1:2")).unwrap_err();
        let places: Vec<_> = errors.iter().map(|it| it.split_once(": ").unwrap().0).collect();
        assert_eq!(places, ["f:3", "f:1", "f:4", "dynamic:1"]);
        assert!(!errors.concat().contains("secret"));
    }

    #[test]
    fn ambiguous_spelling_for_kerberos_is_reported_and_counts_as_true() {
        let config = parse("kerberos.removeHostFromPrincipal=True", None).unwrap();
        assert_eq!((config.ambiguous_keys.len(), config.lost_restrictions.len()), (1, 0));
        assert!(config.logins.removes_host.is_some());
    }

    #[test]
    fn keys_without_an_effect_are_accepted() {
        for text in [
            "quorum.auth.enableSasl=false\nquorum.auth.kerberos.servicePrincipal=zk/_HOST",
            "sslQuorumReloadCertFiles=true\nssl.crl=true\nmetricsProvider.httpsPort=7001",
            "admin.enableServer=false\nadmin.forceHttps=true",
            "maxClientCnxns=-1\nmaxCnxns=-1\ngroup.1=1\nweight.1=10",
        ] {
            let config = parse(text, None).unwrap();
            assert_eq!((config.lost_restrictions, config.max_clients_per_address), (vec![], None));
        }
        let errors = parse("quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true", None);
        assert_eq!(errors.unwrap_err().len(), 1);
    }

    #[test]
    fn line_of_a_server_can_have_its_tls_port() {
        let lines = "server.1=a:1:2;2181;2281\nserver.2=b:1:2;;b:2282\nserver.3=c:1:2;2181";
        let config = parse("ssl.clientAuth=want", Some(lines)).unwrap();
        let ports = [1, 2, 3].map(|id| config.tls_of(id).map(|it| (it.port, it.client_auth)));
        assert_eq!(ports, [Some((2281, "want")), Some((2282, "want")), None]);
        assert!(parse("ssl.crl=true", Some(lines)).is_err());
    }

    #[test]
    fn key_that_protects_more_than_its_equivalent_is_an_error() {
        for (line, expected) in [
            ("sessionRequireClientSASLAuth=yes", "true or false"),
            ("enforce.auth.enabled=true", "enforce.auth.schemes is missing"),
            ("sslQuorum=true", "add the section Tls"),
            ("quorum.auth.enableSasl=true", "add the section Tls"),
            ("ssl.crl=true", "checks only the issuer"),
            ("ssl.clientHostnameVerification=true", "checks only the issuer"),
            ("ssl.authProvider=custom", "checks only the issuer"),
            ("ssl.enabledProtocols=TLSv1.3", "also accepts TLS 1.2"),
            ("ssl.enabledProtocols=TLSv1.3, ,", "also accepts TLS 1.2"),
            ("ssl.ciphersuites=TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,", "accepts TLS 1.2"),
            ("ssl.clientAuth=false", "need, want or none"),
            ("zookeeper.ssl.clientAuth=need", "its prefix zookeeper."),
            ("authProvider.1=com.example.SASLAuthenticationProvider", "only the schemes"),
        ] {
            let errors = parse(&format!("secureClientPort=2281\n{line}"), None).unwrap_err();
            assert!(errors[0].starts_with("f:2: ") && errors[0].contains(expected), "{errors:?}");
        }
    }

    #[test]
    fn key_whose_effect_is_lost_gets_its_own_remark() {
        for (line, expected) in [
            ("jute.maxbuffer=4000000", "f:1: jute.maxbuffer: ZooKeeper ignores"),
            ("syncLimit=5 # ticks", "f: ignored keys: syncLimit"),
            ("admin.enableServer=False", "f:1: admin.enableServer: a node reads False as false"),
            ("secureClientPort=1\nssl.enabledProtocols=TLSv1.1,TLSv1.2", "offers TLS 1.3, and"),
            ("audit.enable=true", "no audit log"),
            ("audit.enable=false", "f: ignored keys: audit.enable"),
            ("requireClientAuthScheme=sasl", "may connect without"),
            ("metricsProvider.httpPort=7000\nmetricsProvider.className=a", "AdminAddr"),
            ("zookeeper.forceSync=no", "flushed"),
            ("forceSync=yes", "f: ignored keys: forceSync"),
            (
                "4lw.commands.whitelist=dirs,stat,wchc",
                "does not implement these words: dirs, wchc; `zabkeeper top`",
            ),
            ("4lw.commands.whitelist=*", "does not implement these words: crst, "),
        ] {
            let remarks = texts(&parse(line, None).unwrap().remarks);
            assert_matches!(&remarks[..], [only] if only.contains(expected), "{remarks:?}");
        }
    }

    #[test]
    fn read_only_mode_needs_an_ensemble_the_flag_and_local_sessions_in_the_file() {
        const FLAG: &str = "-Dreadonlymode.enabled=true";
        let ensemble = "server.1=a:2888:3888\nserver.2=b:2888:3888";
        for (servers, lines, flag_text, is_enabled) in [
            (ensemble, "localSessionsEnabled=true", FLAG, true),
            ("", "localSessionsEnabled=true", FLAG, false),
            (ensemble, "localSessionsEnabled=false", FLAG, false),
            (ensemble, "localSessionsEnabled=true\nreadonlymode.enabled=true", "", false),
            (
                ensemble,
                "",
                "-Dreadonlymode.enabled=true -Dzookeeper.localSessionsEnabled=true",
                false,
            ),
            // ZooKeeper's flag does not depend on the file.
            (ensemble, "localSessionsEnabled=true\nreadonlymode.enabled=true", FLAG, true),
        ] {
            let text = format!("dataDir=/d\n{servers}\n{lines}");
            let mut main = Properties::parse("f", text.as_bytes()).unwrap();
            let mut flags = crate::zoo_cfg::JavaFlags::default();
            flags.add("SERVER_JVMFLAGS", flag_text);
            flags.apply_to(&mut main);
            let config = ZooConfig::new(main, None).unwrap();
            assert_eq!(config.has_read_only_mode, is_enabled, "{text} {flag_text}");
            let names_remedy = texts(&config.remarks).concat().contains("read-only mode needs");
            assert_eq!(names_remedy, !is_enabled, "{text} {flag_text}");
        }
    }

    #[test]
    fn logins_and_super_users_carry_over() {
        let main = "enforce.auth.enabled=TRUE\nenforce.auth.schemes=digest, x509\nskipACL=true\n\
                    superUser=a\nsuperUser.2=b\nX509AuthenticationProvider.superUser=CN=c";
        let logins = parse(main, None).unwrap().logins;
        assert_eq!(logins.required_schemes, ["digest", "x509"]);
        assert_eq!(logins.super_users, ["sasl:a", "sasl:b", "x509:CN=c"]);
        assert!(!logins.skips_acl, "ZooKeeper accepts only yes");
    }

    #[test]
    fn lists_that_allow_tls_1_2_are_accepted() {
        for line in [
            "ssl.enabledProtocols=TLSv1.3,TLSv1.2,",
            "ssl.ciphersuites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "ssl.ciphersuites=",
        ] {
            assert!(parse(&format!("secureClientPort=2281\n{line}"), None).is_ok(), "{line}");
        }
    }

    #[test]
    fn tls_keys_without_their_port_are_listed_as_ignored() {
        let main = "ssl.keyStore.password=secret\nssl.quorum.keyStore.location=a\n\
                    authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider";
        let config = parse(main, None).unwrap();
        assert_eq!((config.tls, config.sasl_provider), (None, None));
        let remarks = texts(&config.remarks);
        assert!(remarks[0].starts_with("f:3: there is no secureClientPort"), "{remarks:?}");
        assert_eq!(
            remarks[1],
            "f: ignored keys: ssl.keyStore.password, ssl.quorum.keyStore.location"
        );
    }

    #[test]
    fn invalid_value_is_reported_with_its_line() {
        for (text, expected) in [
            ("\nclientPort=2181 # x", "f:2: clientPort is '2181 # x', but it must be a number"),
            ("tickTime=0", "f:1: tickTime is '0'"),
            ("clientPortAddress=a:2181", "f:1: clientPortAddress is 'a:2181'"),
            ("server.01=a:1:2\nserver.1=b:1:2", "f:2: f:1 has the id 1 too"),
        ] {
            let errors = parse(text, None).unwrap_err();
            assert!(errors[0].starts_with(expected), "{errors:?}");
        }
    }

    #[test]
    fn myid_is_the_number_on_the_first_line() {
        for bytes in [b"3".as_slice(), b" 3 \r\n\r\n", b"\xef\xbb\xbf3\n", b"\xff\xfe3\0\r\0\n\0"] {
            assert_eq!(parse_myid("myid", bytes), Ok(3));
        }
        assert!(parse_myid("myid", b"replace this text").is_err());
    }
}

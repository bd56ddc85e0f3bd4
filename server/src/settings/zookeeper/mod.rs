//! The fields `ZooKeeperAddr` and `ZooKeeper` of a server's configuration file.

mod logins;
mod tls;
mod zoo_cfg;

use super::admin::{AdminConfig, read_single_line, take_listen_address};
use super::sasl_users::SaslUsersFile;
use crate::kerberos::KerberosConfig;
use crate::tls::ZooKeeperTlsConfig;
use logins::{
    SuperUsers, check_digest, take_kerberos, take_parsed_list, take_required_schemes,
    take_super_users,
};
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use tls::{resolve_listener_files, take_listener};
use zabkeeper_core::zab::Member;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::config::parts::resolve_path_field;
use zabkeeper_runtime_mio::config::parts::{JsonValue, ObjectFields};
use zabkeeper_runtime_mio::config::{ConfigError, ConfigErrorKind};
use zabkeeper_runtime_mio::parts::default_budget_bytes;
use zabkeeper_runtime_mio::tls::ClientAuth;
use zabkeeper_tree::api::{AccessName, AclScheme};
use zabkeeper_tree::service::Limits;
use zabkeeper_zookeeper::CodecConfig;
use zabkeeper_zookeeper::words::Whitelist;
pub(super) use zoo_cfg::ZooCfgSettings;

const KNOWN_FIELDS: [&str; 18] = [
    "MinSessionMs",
    "MaxSessionMs",
    "Words",
    "WatchBytes",
    "SuperDigestFile",
    "SaslUsersFile",
    "User",
    "Tls",
    "PortUnification",
    "JaasFile",
    "Kerberos",
    "RequiredSchemes",
    "SuperUsers",
    "SkipAcl",
    "SessionPasswords",
    "AdminServerAddr",
    "AdminServerPath",
    "MetricsAddr",
];
/// The timeouts that the store allows for a session.
const SESSION_TIMEOUT_MILLIS: RangeInclusive<u64> = 1_000..=86_400_000;
pub(crate) const MIN_WATCH_BYTES: usize = 1 << 20;

/// The configuration of the port that speaks ZooKeeper's protocol.
///
/// ```
/// # use zabkeeper_server::settings::{Settings, ZooKeeperConfig};
/// fn with_zookeeper_port(settings: Settings) -> Settings {
///     let mut zookeeper = ZooKeeperConfig::new("127.0.0.1:2181");
///     zookeeper.max_session_millis = 60_000;
///     settings.with_zookeeper(zookeeper)
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ZooKeeperConfig {
    /// The address for clients in plain text, as `host:port`.
    pub addr: Option<String>,
    /// The listener for clients with TLS. All other settings apply to both.
    pub tls: Option<ZooKeeperTlsConfig>,
    /// Shorter session timeouts are raised to this number of milliseconds.
    pub min_session_millis: u64,
    /// Longer session timeouts are reduced to this number of milliseconds.
    pub max_session_millis: u64,
    /// The four-letter words that the port answers.
    pub words: Whitelist,
    /// Maximum memory of all watches and unsent events, in bytes. The real limit is at most an
    /// eighth of the memory available to the process, and by default exactly that.
    pub watch_bytes: usize,
    /// The file with the digest of the user who passes all ACLs, as `name:hash`.
    pub super_digest_file: Option<PathBuf>,
    /// The file with the users of SASL DIGEST-MD5, as lines of `name:password`.
    pub sasl_users_file: Option<PathBuf>,
    /// The user whose roles apply to clients whose certificate names none. Without one, the port
    /// does not serve these while access is `on`. It cannot be `admin`.
    pub user: Option<AccessName>,
    /// Unless this is empty, a client must log in with one of these schemes.
    pub required_schemes: Vec<AclScheme>,
    /// The address at which [`ZooKeeperHttp`](crate::admin_port::ZooKeeperHttp) answers like
    /// ZooKeeper's AdminServer.
    pub admin_server_addr: Option<String>,
    /// The address at which it serves metrics with ZooKeeper's names.
    pub metrics_addr: Option<String>,
    /// The default of `watch_bytes`, or `None` if the file sets `WatchBytes`.
    default_watch_bytes: Option<usize>,
    /// Has no slash at its end.
    pub(crate) admin_server_path: String,
    /// False if the AdminServer runs only because that is ZooKeeper's default.
    pub(crate) is_admin_server_requested: bool,
    pub(crate) kerberos: Option<KerberosConfig>,
    pub(crate) derives_session_passwords: bool,
    /// `None` unless the node runs from a `zoo.cfg`.
    pub(crate) zoo_cfg: Option<ZooCfgSettings>,
    jaas_file: Option<PathBuf>,
    super_users: SuperUsers,
    skips_acls: bool,
}

impl ZooKeeperConfig {
    /// Creates a configuration with default values for everything except the address.
    pub fn new(addr: impl Into<String>) -> Self {
        Self::with_listeners(Some(addr.into()), None)
    }

    /// True if every client is a super user.
    pub const fn skips_acls(&self) -> bool {
        self.skips_acls
    }

    /// `WatchBytes`, if the file has set it, or the program has changed it.
    pub(crate) fn watch_bytes_setting(&self) -> Option<usize> {
        let bytes = Some(self.watch_bytes);
        bytes.filter(|_| bytes != self.default_watch_bytes)
    }

    /// Like [`Self::new`], for a port that accepts only TLS.
    pub fn tls_only(tls: ZooKeeperTlsConfig) -> Self {
        Self::with_listeners(None, Some(tls))
    }

    fn with_listeners(addr: Option<String>, tls: Option<ZooKeeperTlsConfig>) -> Self {
        let codec = CodecConfig::default();
        let watch_bytes = default_budget_bytes(Limits::default().zookeeper_watch_bytes);
        Self {
            addr,
            tls,
            min_session_millis: codec.min_session_millis,
            max_session_millis: codec.max_session_millis,
            words: Whitelist::default(),
            watch_bytes,
            default_watch_bytes: Some(watch_bytes),
            super_digest_file: None,
            sasl_users_file: None,
            user: None,
            required_schemes: Vec::new(),
            admin_server_addr: None,
            metrics_addr: None,
            admin_server_path: "/commands".to_owned(),
            is_admin_server_requested: true,
            kerberos: None,
            derives_session_passwords: false,
            zoo_cfg: None,
            jaas_file: None,
            super_users: SuperUsers::default(),
            skips_acls: false,
        }
    }

    /// Reads the digest from [`Self::super_digest_file`], if that is set. Errors never quote the
    /// file, because it may contain a password by mistake.
    pub fn read_super_digest(&self) -> io::Result<Option<String>> {
        let Some(file) = &self.super_digest_file else { return Ok(None) };
        read_single_line(file).and_then(check_digest).map(Some).map_err(|error| {
            let text = format!("cannot read the super digest in {}: {error}", file.display());
            io::Error::new(error.kind(), text)
        })
    }

    /// Reads [`Self::sasl_users_file`] or the JAAS file, if one is set, and returns the number of
    /// its users.
    pub fn check_sasl_users(&self) -> io::Result<Option<usize>> {
        self.users_file().map(|file| Ok(file.read()?.count())).transpose()
    }

    /// Fails if the SASL users, Kerberos's library or the keytab would prevent the start.
    pub fn check_logins(&self) -> io::Result<()> {
        self.check_sasl_users()?;
        self.kerberos.iter().try_for_each(KerberosConfig::check).map_err(io::Error::other)
    }

    pub(crate) fn users_file(&self) -> Option<SaslUsersFile> {
        let path = self.sasl_users_file.as_ref().or(self.jaas_file.as_ref())?.clone();
        Some(SaslUsersFile { path, is_jaas: self.sasl_users_file.is_none() })
    }

    /// True if a client needs neither a login nor a certificate.
    pub(super) fn admits_strangers(&self) -> bool {
        let has_open_tls = self.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::Need);
        self.required_schemes.is_empty() && (self.addr.is_some() || has_open_tls)
    }

    /// The address of the listener that accepts only TLS.
    pub fn separate_tls_addr(&self) -> Option<&String> {
        let tls = self.tls.as_ref()?;
        let is_shared = tls.has_port_unification && self.addr.as_ref() == Some(&tls.addr);
        (!is_shared).then_some(&tls.addr)
    }

    /// The settings for the codecs of all connections, or the reason why they are invalid.
    pub(crate) fn codec_config(&self) -> Result<CodecConfig, String> {
        self.check_session_timeouts()?;
        self.check_user()?;
        self.check_required_schemes()?;
        self.kerberos.iter().try_for_each(KerberosConfig::check)?;
        let mut codec = CodecConfig::default();
        codec.min_session_millis = self.min_session_millis;
        codec.max_session_millis = self.max_session_millis;
        codec.super_digest = self.read_super_digest().map_err(|error| error.to_string())?;
        let sasl_users = self.users_file().map(|file| file.read()).transpose();
        codec.sasl_users = sasl_users.map_err(|error| error.to_string())?.map(Into::into);
        codec.accepts_x509 = self.tls.is_some();
        codec.accepts_gssapi = self.kerberos.is_some();
        codec.super_users.clone_from(&self.super_users.0);
        codec.skips_acls = self.skips_acls;
        codec.required_schemes.clone_from(&self.required_schemes);
        Ok(codec)
    }

    fn check_required_schemes(&self) -> Result<(), &'static str> {
        let is_available = |scheme: &AclScheme| match scheme {
            AclScheme::Sasl => self.users_file().is_some() || self.kerberos.is_some(),
            AclScheme::X509 => self.tls.iter().any(|tls| tls.client_auth != ClientAuth::None),
            _ => true,
        };
        if self.required_schemes.is_empty() || self.required_schemes.iter().any(is_available) {
            return Ok(());
        }
        Err("no client could log in; sasl needs SaslUsersFile, JaasFile or Kerberos, and x509 \
             needs Tls with client certificates")
    }

    fn check_user(&self) -> Result<(), &'static str> {
        if self.user.as_ref().is_some_and(|user| user.as_str() == AccessName::ADMIN) {
            return Err("the user admin needs a certificate; create a user for this port");
        }
        Ok(())
    }

    fn check_session_timeouts(&self) -> Result<(), String> {
        let (min, max) = (self.min_session_millis, self.max_session_millis);
        if ![min, max].iter().all(|millis| SESSION_TIMEOUT_MILLIS.contains(millis)) {
            return Err("choose session timeouts between a second and a day".to_owned());
        }
        if min > max {
            return Err(format!(
                "the shortest session timeout ({min} ms) is above the longest ({max} ms); lower \
                 MinSessionMs, or raise MaxSessionMs"
            ));
        }
        Ok(())
    }

    /// The replacements take precedence over the file's `ZooKeeperAddr` and `ZooKeeper.Tls.Addr`.
    pub(super) fn from_fields(
        root: &mut ObjectFields<'_>,
        replacement_addr: Option<&str>,
        replacement_tls_addr: Option<&str>,
    ) -> Result<Option<Self>, ConfigError> {
        let addr = take_listen_address(root, "ZooKeeperAddr")?;
        let addr = replacement_addr.map(str::to_owned).or(addr);
        let settings = root.take("ZooKeeper");
        let has_settings = settings.is_some();
        let settings = settings.unwrap_or(JsonValue::Object(Vec::new()));
        let mut fields = ObjectFields::new(root.file(), "ZooKeeper", settings, &KNOWN_FIELDS)?;
        let is_unified = fields.take_bool("PortUnification")?.unwrap_or(false);
        if is_unified && addr.is_none() {
            let message = "it lets ZooKeeperAddr accept TLS, so add that address";
            return Err(fields.contradiction("PortUnification", message));
        }
        let unified_addr = addr.as_deref().filter(|_| is_unified);
        let tls = take_listener(&mut fields, replacement_tls_addr, unified_addr)?;
        if addr.is_none() && tls.is_none() {
            if has_settings {
                let message = "the field ZooKeeper has no effect without it, so add an address \
                               such as \"127.0.0.1:2181\", or ZooKeeper.Tls";
                return Err(root.error("ZooKeeperAddr", ConfigErrorKind::Missing(message)));
            }
            return Ok(None);
        }
        let mut config = Self::with_listeners(addr, tls);
        config.apply_fields(fields)?;
        Ok(Some(config))
    }

    fn apply_fields(&mut self, mut fields: ObjectFields<'_>) -> Result<(), ConfigError> {
        if let Some(millis) = fields.take_number("MinSessionMs", SESSION_TIMEOUT_MILLIS)? {
            self.min_session_millis = millis;
        }
        if let Some(millis) = fields.take_number("MaxSessionMs", SESSION_TIMEOUT_MILLIS)? {
            self.max_session_millis = millis;
        }
        self.check_session_timeouts().map_err(|why| fields.contradiction("MinSessionMs", &why))?;
        if let Some(bytes) = fields.take_number("WatchBytes", MIN_WATCH_BYTES as u64..=1 << 40)? {
            self.watch_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            self.default_watch_bytes = None;
        }
        if let Some(words) = take_words(&mut fields)? {
            self.words = words;
        }
        self.derives_session_passwords = match fields.take_string("SessionPasswords")?.as_deref() {
            None | Some("random") => false,
            Some("zookeeper") => true,
            Some(_) => {
                return Err(fields.contradiction("SessionPasswords", "write random or zookeeper"));
            }
        };
        self.apply_http_fields(&mut fields)?;
        self.apply_login_fields(&mut fields)
    }

    fn apply_http_fields(&mut self, fields: &mut ObjectFields<'_>) -> Result<(), ConfigError> {
        self.admin_server_addr = take_listen_address(fields, "AdminServerAddr")?;
        self.metrics_addr = take_listen_address(fields, "MetricsAddr")?;
        if let Some(path) = fields.take_string("AdminServerPath")? {
            if !path.starts_with('/') {
                return Err(fields.contradiction("AdminServerPath", "begin it with a slash"));
            }
            path.trim_end_matches('/').clone_into(&mut self.admin_server_path);
        }
        Ok(())
    }

    fn apply_login_fields(&mut self, fields: &mut ObjectFields<'_>) -> Result<(), ConfigError> {
        self.skips_acls = fields.take_bool("SkipAcl")?.unwrap_or(false);
        self.super_users = take_super_users(fields)?;
        self.super_digest_file = fields.take_string("SuperDigestFile")?.map(PathBuf::from);
        self.sasl_users_file = fields.take_string("SaslUsersFile")?.map(PathBuf::from);
        self.jaas_file = fields.take_string("JaasFile")?.map(PathBuf::from);
        if self.jaas_file.is_some() && self.sasl_users_file.is_some() {
            let message = "SaslUsersFile has the SASL users too; remove one of the fields";
            return Err(fields.contradiction("JaasFile", message));
        }
        self.kerberos = take_kerberos(fields)?;
        self.required_schemes = take_required_schemes(fields)?;
        self.check_required_schemes()
            .map_err(|why| fields.contradiction("RequiredSchemes", why))?;
        let user = fields.take_string("User")?.map(|text| AccessName::parse(&text)).transpose();
        self.user = user.map_err(|error| fields.contradiction("User", &error.to_string()))?;
        self.check_user().map_err(|why| fields.contradiction("User", why))
    }

    pub(super) fn resolve_files(&mut self, config_file: &Path) -> Result<(), ConfigError> {
        if let Some(tls) = &mut self.tls {
            resolve_listener_files(tls, config_file)?;
        }
        for (field, file) in [
            ("ZooKeeper.SuperDigestFile", self.super_digest_file.as_mut()),
            ("ZooKeeper.SaslUsersFile", self.sasl_users_file.as_mut()),
            ("ZooKeeper.JaasFile", self.jaas_file.as_mut()),
            ("ZooKeeper.Kerberos.Keytab", self.kerberos.as_mut().map(|it| &mut it.keytab)),
        ] {
            if let Some(file) = file {
                *file = resolve_path_field(config_file, field, file)?;
            }
        }
        Ok(())
    }

    /// Fails if a listener cannot be bound together with another TCP port.
    pub(super) fn check_addresses(
        &self,
        root: &ObjectFields<'_>,
        node: &ServerConfig,
        request_ip: Option<IpAddr>,
        admin: Option<&AdminConfig>,
    ) -> Result<(), ConfigError> {
        let message_addr = node.membership.members().get(&node.node).map(Member::message_addr);
        let mut others = vec![
            ("RequestAddr", ListenAddr::parse(&node.request_addr, request_ip)),
            ("MessageAddr", message_addr.and_then(|it| ListenAddr::parse(it, node.listen_ip))),
            ("AdminAddr", admin.and_then(|it| ListenAddr::parse(&it.addr, None))),
        ];
        for (field, addr) in [
            ("ZooKeeperAddr", self.addr.as_ref()),
            ("ZooKeeper.Tls.Addr", self.separate_tls_addr()),
            ("ZooKeeper.AdminServerAddr", self.admin_server_addr.as_ref()),
            ("ZooKeeper.MetricsAddr", self.metrics_addr.as_ref()),
        ] {
            let Some(addr) = addr else { continue };
            let Some(own) = ListenAddr::parse(addr, None) else { continue };
            let conflict =
                others.iter().find(|(_, it)| it.as_ref().is_some_and(|it| it.overlaps(&own)));
            if let Some((other, _)) = conflict {
                let message = format!("{other} uses the port of {addr}; choose another");
                return Err(root.contradiction(field, &message));
            }
            others.push((field, Some(own)));
        }
        Ok(())
    }
}

struct ListenAddr<'a> {
    host: &'a str,
    /// `None` if the host is a name.
    ip: Option<IpAddr>,
    port: u16,
}

impl<'a> ListenAddr<'a> {
    fn parse(addr: &'a str, listen_ip: Option<IpAddr>) -> Option<Self> {
        let (host, port) = addr.rsplit_once(':')?;
        let ip = listen_ip.or_else(|| host.trim_matches(['[', ']']).parse().ok());
        Some(Self { host, ip, port: port.parse().ok()? })
    }

    fn overlaps(&self, other: &Self) -> bool {
        let has_wildcard = [self.ip, other.ip].iter().flatten().any(IpAddr::is_unspecified);
        let is_same_host = match (self.ip, other.ip) {
            (None, None) => self.host.eq_ignore_ascii_case(other.host),
            (own, others) => own == others,
        };
        self.port == other.port && (has_wildcard || is_same_host)
    }
}

fn take_words(fields: &mut ObjectFields<'_>) -> Result<Option<Whitelist>, ConfigError> {
    let Some(names) = take_parsed_list(fields, "Words", |name| Ok(name.to_owned()))? else {
        return Ok(None);
    };
    match Whitelist::parse(names.iter().map(String::as_str)) {
        Ok(words) => Ok(Some(words)),
        Err(error) => Err(fields.contradiction("Words", &error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Settings, SettingsOverrides};
    use std::fs;

    const DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

    fn config_json_with(fields: &str) -> String {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        format!(r#"{{"Host": {host}, "Peer": [], {fields}}}"#)
    }

    fn parse(fields: &str) -> Result<Option<ZooKeeperConfig>, ConfigError> {
        let settings = Settings::parse("file", &config_json_with(fields))?;
        Ok(settings.zookeeper().cloned())
    }

    #[test]
    fn port_is_closed_by_default_and_local_without_a_host() {
        assert_eq!(parse(r#""DataDir": "d""#), Ok(None));
        let expected = ZooKeeperConfig::new("127.0.0.1:2181");
        assert_eq!(parse(r#""ZooKeeperAddr": 2181"#), Ok(Some(expected)));
    }

    #[test]
    fn settings_are_loaded_and_the_digest_file_is_beside_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.json");
        let fields = r#""ZooKeeperAddr": "a:1", "ZooKeeper": {"MinSessionMs": 1000,
            "MaxSessionMs": 2000, "Words": ["cons"], "WatchBytes": 2000000, "SuperDigestFile": "s"}"#;
        fs::write(&path, config_json_with(fields)).unwrap();
        fs::write(dir.path().join("s"), format!("{DIGEST}\r\n")).unwrap();
        let overrides =
            SettingsOverrides { zookeeper_addr: Some("b:9".into()), ..Default::default() };
        let settings = Settings::load_with_overrides(&path, &overrides).unwrap();
        let config = settings.zookeeper().unwrap();
        assert_eq!((config.addr.as_deref(), config.watch_bytes), (Some("b:9"), 2_000_000));
        assert_eq!(config.words.to_string(), "cons");
        let codec = config.codec_config().unwrap();
        assert_eq!((codec.min_session_millis, codec.max_session_millis), (1_000, 2_000));
        assert_eq!(codec.super_digest.as_deref(), Some(DIGEST));

        fs::write(dir.path().join("s"), "super:secret").unwrap();
        let error = config.read_super_digest().unwrap_err().to_string();
        assert!(error.contains("NAME:HASH") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn super_users_are_never_printed() {
        let parse_user = |id| {
            parse(&format!(r#""ZooKeeperAddr": 1, "ZooKeeper": {{"SuperUsers": ["digest:{id}"]}}"#))
        };
        let config = parse_user(DIGEST).unwrap().unwrap();
        assert_eq!(config.codec_config().unwrap().super_users[0].id, DIGEST);
        assert!(!format!("{config:?}").contains(DIGEST));
        let error = parse_user("super:secret").unwrap_err().to_string();
        assert!(error.contains("NAME:HASH") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn errors_name_the_field_and_the_remedy() {
        let with_port = |json| format!(r#""ZooKeeperAddr": 2181, "ZooKeeper": {json}"#);
        for (fields, field, remedy) in [
            (r#""ZooKeeper": {}"#.to_owned(), "ZooKeeperAddr", "add an address"),
            (r#""ZooKeeperAddr": "a:x""#.to_owned(), "ZooKeeperAddr", "from 1 to 65535"),
            (r#""ZooKeeperAddr": "A:3""#.to_owned(), "ZooKeeperAddr", "RequestAddr uses"),
            (r#""ZooKeeperAddr": "0.0.0.0:2""#.to_owned(), "ZooKeeperAddr", "MessageAddr uses"),
            (r#""ZooKeeperAddr": 4, "AdminAddr": 4"#.to_owned(), "ZooKeeperAddr", "AdminAddr uses"),
            (with_port(r#"{"Tick": 1}"#), "ZooKeeper.Tick", "MinSessionMs, MaxSessionMs"),
            (with_port(r#"{"MinSessionMs": 999}"#), "ZooKeeper.MinSessionMs", "from 1000"),
            (with_port(r#"{"MaxSessionMs": 3000}"#), "ZooKeeper.MinSessionMs", "lower Min"),
            (with_port(r#"{"Words": "*"}"#), "ZooKeeper.Words", "expected a list"),
            (with_port(r#"{"Words": [1]}"#), "ZooKeeper.Words[0]", "in quotes"),
            (with_port(r#"{"Words": ["rouk"]}"#), "ZooKeeper.Words", "ruok"),
            (with_port(r#"{"SessionPasswords": "x"}"#), "ZooKeeper.SessionPasswords", "random or"),
            (
                with_port(r#"{"RequiredSchemes": ["x"]}"#),
                "ZooKeeper.RequiredSchemes[0]",
                "write sasl",
            ),
            (
                with_port(r#"{"RequiredSchemes": ["sasl"]}"#),
                "ZooKeeper.RequiredSchemes",
                "JaasFile",
            ),
            (with_port(r#"{"SuperUsers": ["ip:::1"]}"#), "ZooKeeper.SuperUsers[0]", "sasl:NAME"),
            (
                with_port(r#"{"JaasFile": "a", "SaslUsersFile": "b"}"#),
                "ZooKeeper.JaasFile",
                "remove",
            ),
            (
                with_port(r#"{"Kerberos": {"Keytab": "k"}}"#),
                "ZooKeeper.Kerberos.Principal",
                "REALM",
            ),
            (with_port(r#"{"AdminServerPath": "a"}"#), "ZooKeeper.AdminServerPath", "slash"),
            (with_port(r#"{"MetricsAddr": 2181}"#), "ZooKeeper.MetricsAddr", "ZooKeeperAddr uses"),
        ] {
            let error = parse(&fields).unwrap_err();
            assert_eq!(error.field(), field, "{error}");
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }
}

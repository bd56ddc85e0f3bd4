//! The fields `ZooKeeperAddr` and `ZooKeeper` of a server's configuration file.

use super::admin::{AdminConfig, read_single_line, take_listen_address};
use super::error::{ConfigError, ConfigErrorKind};
use super::file::resolve_path_field;
use super::json::{JsonValue, ObjectFields};
use super::sasl_users::read_sasl_users;
use super::server::ServerConfig;
use super::zookeeper_tls::{resolve_listener_files, take_listener};
use crate::tls::ZooKeeperTlsConfig;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use zabkeeper_core::api::AccessName;
use zabkeeper_core::service::Limits;
use zabkeeper_core::zab::Member;
use zabkeeper_zookeeper::CodecConfig;
use zabkeeper_zookeeper::words::Whitelist;

const KNOWN_FIELDS: [&str; 8] = [
    "MinSessionMs",
    "MaxSessionMs",
    "Words",
    "WatchBytes",
    "SuperDigestFile",
    "SaslUsersFile",
    "User",
    "Tls",
];
/// The timeouts that the store allows for a session.
const SESSION_TIMEOUT_MILLIS: RangeInclusive<u64> = 1_000..=86_400_000;
pub(crate) const MIN_WATCH_BYTES: usize = 1 << 20;
/// Length of a SHA-1 hash in Base64, without the final `=`.
const DIGEST_CHARACTER_COUNT: usize = 27;

/// The configuration of the port that speaks ZooKeeper's protocol.
///
/// ```
/// # use zabkeeper_runtime_mio::config::{ServerOptions, ZooKeeperConfig};
/// fn with_zookeeper_port(options: ServerOptions) -> ServerOptions {
///     let mut zookeeper = ZooKeeperConfig::new("127.0.0.1:2181");
///     zookeeper.max_session_millis = 60_000;
///     options.with_zookeeper(zookeeper)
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
    /// eighth of the memory available to the process.
    pub watch_bytes: usize,
    /// The file with the digest of the user who passes all ACLs, as `name:hash`.
    pub super_digest_file: Option<PathBuf>,
    /// The file with the users of SASL DIGEST-MD5, as lines of `name:password`.
    pub sasl_users_file: Option<PathBuf>,
    /// The user whose roles apply to clients whose certificate names none. Without one, the port
    /// does not serve these while access is `on`. It cannot be `admin`.
    pub user: Option<AccessName>,
}

impl ZooKeeperConfig {
    /// Creates a configuration with default values for everything except the address.
    pub fn new(addr: impl Into<String>) -> Self {
        Self::with_listeners(Some(addr.into()), None)
    }

    /// Like [`Self::new`], for a port that accepts only TLS.
    pub fn tls_only(tls: ZooKeeperTlsConfig) -> Self {
        Self::with_listeners(None, Some(tls))
    }

    fn with_listeners(addr: Option<String>, tls: Option<ZooKeeperTlsConfig>) -> Self {
        let codec = CodecConfig::default();
        Self {
            addr,
            tls,
            min_session_millis: codec.min_session_millis,
            max_session_millis: codec.max_session_millis,
            words: Whitelist::default(),
            watch_bytes: Limits::default().zookeeper_watch_bytes,
            super_digest_file: None,
            sasl_users_file: None,
            user: None,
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

    /// Reads [`Self::sasl_users_file`], if that is set, and returns the number of its users.
    pub fn check_sasl_users(&self) -> io::Result<Option<usize>> {
        let users = self.sasl_users_file.as_deref().map(read_sasl_users).transpose()?;
        Ok(users.map(|users| users.count()))
    }

    /// The settings for the codecs of all connections, or the reason why they are invalid.
    pub(crate) fn codec_config(&self) -> Result<CodecConfig, String> {
        self.check_session_timeouts()?;
        self.check_user()?;
        let mut codec = CodecConfig::default();
        codec.min_session_millis = self.min_session_millis;
        codec.max_session_millis = self.max_session_millis;
        codec.super_digest = self.read_super_digest().map_err(|error| error.to_string())?;
        let sasl_users = self.sasl_users_file.as_deref().map(read_sasl_users).transpose();
        codec.sasl_users = sasl_users.map_err(|error| error.to_string())?.map(Into::into);
        codec.accepts_x509 = self.tls.is_some();
        Ok(codec)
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
        let tls = take_listener(&mut fields, replacement_tls_addr)?;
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
        }
        if let Some(words) = take_words(&mut fields)? {
            self.words = words;
        }
        self.super_digest_file = fields.take_string("SuperDigestFile")?.map(PathBuf::from);
        self.sasl_users_file = fields.take_string("SaslUsersFile")?.map(PathBuf::from);
        let user = fields.take_string("User")?.map(|text| AccessName::parse(&text)).transpose();
        self.user = user.map_err(|error| fields.contradiction("User", &error.to_string()))?;
        self.check_user().map_err(|why| fields.contradiction("User", why))
    }

    pub(super) fn resolve_files(&mut self, config_file: &Path) -> Result<(), ConfigError> {
        if let Some(tls) = &mut self.tls {
            resolve_listener_files(tls, config_file)?;
        }
        if let Some(file) = &mut self.super_digest_file {
            *file = resolve_path_field(config_file, "ZooKeeper.SuperDigestFile", file)?;
        }
        if let Some(file) = &mut self.sasl_users_file {
            *file = resolve_path_field(config_file, "ZooKeeper.SaslUsersFile", file)?;
        }
        Ok(())
    }

    /// Fails if a listener cannot be bound together with another TCP port.
    pub(super) fn check_addresses(
        &self,
        root: &ObjectFields<'_>,
        node: &ServerConfig,
        admin: Option<&AdminConfig>,
    ) -> Result<(), ConfigError> {
        let message_addr = node.membership.members().get(&node.node).map(Member::message_addr);
        let mut others = vec![
            ("RequestAddr", ListenAddr::parse(&node.request_addr, node.listen_ip)),
            ("MessageAddr", message_addr.and_then(|it| ListenAddr::parse(it, node.listen_ip))),
            ("AdminAddr", admin.and_then(|it| ListenAddr::parse(&it.addr, None))),
        ];
        let tls_addr = self.tls.as_ref().map(|tls| &tls.addr);
        for (field, addr) in
            [("ZooKeeperAddr", self.addr.as_ref()), ("ZooKeeper.Tls.Addr", tls_addr)]
        {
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
    let Some(list) = fields.take_list("Words")? else { return Ok(None) };
    let mut names = Vec::new();
    for (index, json) in list.iter().enumerate() {
        let JsonValue::Text(name) = json else {
            return Err(fields.type_error(&format!("Words[{index}]"), "a string in quotes", json));
        };
        names.push(name.as_str());
    }
    match Whitelist::parse(names) {
        Ok(words) => Ok(Some(words)),
        Err(error) => Err(fields.contradiction("Words", &error.to_string())),
    }
}

fn check_digest(line: String) -> io::Result<String> {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let hash = line.split_once(':').and_then(|(_, hash)| hash.strip_suffix('='));
    if hash.is_some_and(|it| it.len() == DIGEST_CHARACTER_COUNT && it.bytes().all(is_base64)) {
        return Ok(line);
    }
    let reason = "write it as NAME:HASH, where HASH is the output of `printf NAME:PASSWORD | \
                  openssl dgst -sha1 -binary | base64`";
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigOverrides, ServerOptions};
    use std::fs;

    const DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

    fn config_json_with(fields: &str) -> String {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        format!(r#"{{"Host": {host}, "Peer": [], {fields}}}"#)
    }

    fn parse(fields: &str) -> Result<Option<ZooKeeperConfig>, ConfigError> {
        let options = ServerOptions::parse("file", &config_json_with(fields))?;
        Ok(options.zookeeper().cloned())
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
            ConfigOverrides { zookeeper_addr: Some("b:9".into()), ..Default::default() };
        let options = ServerOptions::load_with_overrides(&path, &overrides).unwrap();
        let config = options.zookeeper().unwrap();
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
        ] {
            let error = parse(&fields).unwrap_err();
            assert_eq!(error.field(), field, "{error}");
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }
}

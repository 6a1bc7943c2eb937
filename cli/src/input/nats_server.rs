//! The connection to NATS servers.

use std::fs;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use async_nats::rustls::crypto::ring;
use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use async_nats::rustls::sign::CertifiedKey;
use async_nats::{Auth, AuthError, ConnectOptions, Event};
use nkeys::KeyPair;
use strandline_cluster::nats::{NatsError, connect_options_from};

use crate::commands::relay::NatsFlags;
use crate::outcome::{Failure, warn};

/// The time for TCP, TLS and the login at one server, which need four round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl NatsFlags {
    /// Returns the options of a connection to `servers`, which can be distant.
    pub(crate) fn login(&self, servers: &str) -> Result<ConnectOptions, Failure> {
        Ok(self.node_login(servers)?.connection_timeout(CONNECT_TIMEOUT))
    }

    /// Returns the options for a node, which must soon leave a stalled server for the next one.
    pub(crate) fn node_login(&self, servers: &str) -> Result<ConnectOptions, Failure> {
        let warnings = Arc::new(Warnings::default());
        self.check_tls().map_err(Failure::cannot_run)?;
        let options = self.authenticate(servers, Arc::clone(&warnings)).map_err(Failure::cannot_run)?;
        let mut options = connect_options_from(options);
        if let Some(path) = &self.tls_ca {
            options = options.add_root_certificates(path.clone()).require_tls(true);
        }
        if let (Some(cert), Some(key)) = (&self.tls_cert, &self.tls_key) {
            options = options.add_client_certificate(cert.clone(), key.clone());
        }

        let flags = self.clone();
        Ok(options.event_callback(move |event| {
            match event {
                // A forbidden request gets no answer, so only this event has the reason.
                Event::ServerError(error) => warnings.print(error.to_string()),
                Event::ClientError(error) => warnings.print(match flags.check_tls() {
                    Ok(()) => format!("{error}; trying to connect again"),
                    Err(cause) => cause.to_string(),
                }),
                Event::Connected => warnings.clear(),
                _ => {}
            }
            ready(())
        }))
    }

    /// Returns options that read the secret again for each connection.
    fn authenticate(&self, servers: &str, warnings: Arc<Warnings>) -> Result<ConnectOptions> {
        let (place, path) = match (&self.creds, &self.nats_password_file, &self.nats_token_file) {
            (Some(path), ..) => (place_of("--creds", path), path.clone()),
            // These paths are not quoted, because they can be the secret itself, given by mistake.
            (_, Some(path), _) => ("--nats-password-file".into(), path.clone()),
            (.., Some(path)) => ("--nats-token-file".into(), path.clone()),
            _ => return Ok(ConnectOptions::new()),
        };
        let address_has_login = servers.contains('@');
        let newest = match self.read_secret(&place, &path)? {
            secret if !address_has_login => Mutex::new(secret),
            // An auth callout can need both logins, and the callback would replace that of the address.
            (Auth { jwt: Some(jwt), .. }, Some(key)) => {
                return Ok(ConnectOptions::with_jwt(jwt, move |nonce| {
                    ready(key.sign(&nonce).map_err(AuthError::new))
                }));
            }
            _ => bail!("{place}: the addresses of the servers also have credentials; remove them there"),
        };

        let flags = self.clone();
        Ok(ConnectOptions::with_auth_callback(move |nonce| {
            let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            if !is_pipe(&path) {
                match flags.read_secret(&place, &path) {
                    Ok(secret) => *newest = secret,
                    Err(error) => warnings.print(format!("{error}. Its earlier content is used meanwhile")),
                }
            }
            let (auth, key) = &mut *newest;
            // A key from a seed can always sign.
            auth.signature = key.as_ref().and_then(|key| key.sign(&nonce).ok());
            ready(Ok(auth.clone()))
        }))
    }

    /// Returns the login in a file, and the key that signs the server's challenge.
    fn read_secret(&self, place: &str, path: &Path) -> Result<(Auth, Option<KeyPair>)> {
        let text = fs::read_to_string(path).map_err(|error| unreadable(place, &error))?;
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        let mut auth = Auth::new();
        if self.creds.is_some() {
            // Each of the two values is between two lines with dashes.
            let lines: Vec<_> = text.lines().map(str::trim).collect();
            let is_rule = |line: &str| line.starts_with("---") && line.ends_with("---");
            let mut values = lines.windows(3).filter_map(|three| match *three {
                [above, value, below] if is_rule(above) && is_rule(below) => Some(value),
                _ => None,
            });
            auth.jwt = values.next().map(Into::into);
            let Some(key) = values.find_map(|seed| KeyPair::from_seed(seed).ok()) else {
                bail!("{place}: the file lacks a JWT or its seed; create it with `nsc generate creds`");
            };
            return Ok((auth, Some(key)));
        }

        if text.is_empty() || text.contains('\n') {
            bail!("{place}: the file does not have exactly one line; write only the secret into it");
        }
        match &self.nats_user {
            Some(user) => {
                auth.username = Some(user.clone());
                auth.password = Some(text.into());
            }
            None => auth.token = Some(text.into()),
        }
        Ok((auth, None))
    }

    /// Checks the files for TLS. The client reads them for each connection, but its errors name none.
    #[allow(deprecated, reason = "the client of NATS uses ring, so ring must accept the key")]
    fn check_tls(&self) -> Result<()> {
        read_pem::<CertificateDer<'_>>("--tls-ca", self.tls_ca.as_ref(), "certificate")?;
        let chain = read_pem::<CertificateDer<'_>>("--tls-cert", self.tls_cert.as_ref(), "certificate")?;
        let keys = read_pem::<PrivateKeyDer<'_>>("--tls-key", self.tls_key.as_ref(), "unencrypted key")?;
        if let Some(key) = keys.into_iter().next()
            && !chain.is_empty()
            && let Err(error) = CertifiedKey::from_der(chain, key, &ring::default_provider())
        {
            bail!("--tls-cert and --tls-key: {error}; name a certificate and its own key");
        }
        Ok(())
    }
}

/// Returns the items of one kind in a file. Returns none without a file, and leaves a pipe to the client.
fn read_pem<T: PemObject>(flag: &str, path: Option<&PathBuf>, kind: &str) -> Result<Vec<T>> {
    let Some(path) = path.filter(|path| !is_pipe(path)) else { return Ok(Vec::new()) };
    let place = place_of(flag, path);
    let bytes = fs::read(path).map_err(|error| unreadable(&place, &error))?;
    match T::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>() {
        Ok(items) if !items.is_empty() => Ok(items),
        _ => bail!("{place}: the file has no {kind} in PEM format; name the file that has it"),
    }
}

/// Names a flag and its path, unless that is the content of the file, given by mistake.
fn place_of(flag: &str, path: &Path) -> String {
    let path = path.to_string_lossy();
    if path.contains("-----") { flag.into() } else { format!("{flag} {path}") }
}

fn unreadable(place: &str, error: &std::io::Error) -> anyhow::Error {
    anyhow!("{place}: the file cannot be read: {error}; check the path")
}

/// Returns whether a path can be read only once.
fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// The newest warnings since the last connection. The client tries several times a second.
#[derive(Default)]
struct Warnings(Mutex<[String; 4]>);

impl Warnings {
    fn print(&self, text: String) {
        let mut printed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !printed.contains(&text) {
            warn(&text);
            printed.rotate_right(1);
            printed[0] = text;
        }
    }

    fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill(String::new());
    }
}

impl From<NatsError> for Failure {
    fn from(error: NatsError) -> Self {
        Self::cannot_run(error)
    }
}

//! Finds the faults of a certificate chain for which clients would refuse the server.
//!
//! The server knows neither the authorities that its clients trust, nor the names that they use. So it checks only the
//! chain itself, and compares it with the one in use.

use std::time::Duration;

use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};
use webpki::EndEntityCert;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// The certificates of a file. The first one is the server's own.
pub(super) struct Chain {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Whether the file has a part of another certificate, which the PEM parser has skipped.
    has_fragment: bool,
}

/// The reason why clients would refuse a chain.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("the certificate has expired; renew it, or correct the clock")]
    Expired,
    #[error("the certificate is not valid yet; wait for that, or correct the clock")]
    Early,
    #[error(
        "a certificate in it is incomplete; copy the whole file again, with a line break after each certificate"
    )]
    Fragment,
    #[error(
        "an intermediate certificate has expired or is not valid yet; get the current one, or correct the clock"
    )]
    Untimely,
    #[error("no other certificate in it has issued the first one; add the right intermediate certificate")]
    Unlinked,
    #[error(
        "it lacks an intermediate certificate that is in use now; add it, or restart if no client needs it"
    )]
    Shortened,
    #[error("the certificate has no `subjectAltName` with a host; issue it again with the server's names")]
    Nameless,
    #[error(
        "clients would refuse the certificate ({0}); issue it again for a server, with `basicConstraints=CA:FALSE`"
    )]
    Unfit(String),
}

impl Chain {
    /// `pem` is the text from which the certificates come.
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>, pem: &str) -> Self {
        let has_skipped = pem.matches(" CERTIFICATE-----").count() != 2 * certificates.len();
        let last_line = pem.trim_end().lines().next_back().unwrap_or_default();
        Self { certificates, has_fragment: has_skipped || BEGIN.starts_with(last_line) }
    }

    /// Returns the first second at which a certificate that clients need has expired, in Unix time.
    pub(super) fn expiry(&self, now: UnixTime) -> Option<u64> {
        self.path(now).into_iter().filter_map(|link| not_after(link.der)).min()
    }

    /// Returns the first fault of the chain itself.
    pub(super) fn fault(&self, now: UnixTime) -> Option<Fault> {
        let (own, others) = self.certificates.split_first()?;
        if let Some(fault) = untimely(own, now) {
            return Some(fault);
        }
        let mut roots = RootCertStore::empty();
        let (_, unparsed) = roots.add_parsable_certificates(others.iter().cloned());
        if self.has_fragment || unparsed > 0 {
            return Some(Fault::Fragment);
        }
        if self.path(now).iter().any(|link| untimely(link.der, now).is_some()) {
            return Some(Fault::Untimely);
        }

        // The verifier of a client checks the first certificate, as if it trusted all others.
        let needs_issuer = !others.is_empty() && !Link::of(own)?.is_self_signed();
        match verify(own, &roots, now) {
            Err(CertificateError::UnknownIssuer | CertificateError::BadSignature) if needs_issuer => {
                Some(Fault::Unlinked)
            }
            Ok(()) | Err(CertificateError::UnknownIssuer) => lacks_names(own).then_some(Fault::Nameless),
            Err(error) => Some(Fault::Unfit(error.to_string())),
        }
    }

    /// Refuses this chain if it is worse than the one in use. Not every client minds every fault, so any current
    /// certificate is better than an expired one.
    pub(super) fn check_replaces(&self, used: &Self, now: UnixTime) -> Result<(), Fault> {
        match (self.fault(now), used.fault(now)) {
            (Some(new @ (Fault::Expired | Fault::Early)), _) => Err(new),
            (_, Some(Fault::Expired | Fault::Early)) => Ok(()),
            (Some(new), old) if old.as_ref() != Some(&new) => Err(new),
            (_, None) if self.lacks_link_of(used, now) => Err(Fault::Shortened),
            _ => Ok(()),
        }
    }

    fn lacks_link_of(&self, used: &Self, now: UnixTime) -> bool {
        let Some(top) = self.path(now).pop().filter(|top| !top.is_self_signed()) else { return false };
        used.links().skip(1).any(|link| link.has_issued(&top) && !link.is_self_signed())
    }

    fn links(&self) -> impl Iterator<Item = Link<'_>> {
        self.certificates.iter().filter_map(Link::of)
    }

    /// Returns the first certificate, its issuer, and so on. Clients ignore the other ones.
    fn path(&self, now: UnixTime) -> Vec<Link<'_>> {
        let mut others = Vec::from_iter(self.links());
        if others.is_empty() {
            return others;
        }
        let mut path = vec![others.remove(0)];
        // Of two certificates with one name, a client takes the valid one.
        others.sort_by_key(|link| untimely(link.der, now).is_some());
        while let Some(top) = path.last().filter(|top| !top.is_self_signed())
            && let Some(index) = others.iter().position(|link| link.has_issued(top))
        {
            path.push(others.remove(index));
        }
        path
    }
}

/// A certificate that could be parsed.
struct Link<'a> {
    der: &'a CertificateDer<'a>,
    parsed: EndEntityCert<'a>,
}

impl<'a> Link<'a> {
    fn of(der: &'a CertificateDer<'static>) -> Option<Self> {
        Some(Self { der, parsed: EndEntityCert::try_from(der).ok()? })
    }

    fn has_issued(&self, other: &Link<'_>) -> bool {
        self.parsed.subject() == other.parsed.issuer()
    }

    fn is_self_signed(&self) -> bool {
        self.has_issued(self)
    }
}

fn verify(der: &CertificateDer<'_>, roots: &RootCertStore, at: UnixTime) -> Result<(), CertificateError> {
    let algorithms = super::provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(der).map_err(|_| CertificateError::BadEncoding)?;
    match verify_server_cert_signed_by_trust_anchor(&parsed, roots, &[], at, algorithms) {
        Err(Error::InvalidCertificate(error)) => Err(error),
        _ => Ok(()),
    }
}

/// The verifier checks the times of any certificate first, so it needs no authorities for that.
fn untimely(der: &CertificateDer<'_>, now: UnixTime) -> Option<Fault> {
    match verify(der, &RootCertStore::empty(), now).err()? {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => Some(Fault::Expired),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => Some(Fault::Early),
        _ => None,
    }
}

/// The verifier reveals this time only in an error.
fn not_after(der: &CertificateDer<'_>) -> Option<u64> {
    let end_of_time = UnixTime::since_unix_epoch(Duration::MAX);
    match verify(der, &RootCertStore::empty(), end_of_time).err()? {
        CertificateError::ExpiredContext { not_after, .. } => Some(not_after.as_secs()),
        _ => None,
    }
}

/// The verifier lists the names of a certificate only in an error, too.
fn lacks_names(der: &CertificateDer<'_>) -> bool {
    let (Ok(parsed), Ok(nobody)) = (EndEntityCert::try_from(der), "invalid".try_into()) else { return false };
    match parsed.verify_is_valid_for_subject_name(&nobody) {
        Err(webpki::Error::CertNotValidForName(names)) => names.presented.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;
    use std::process::Command;

    use strandline_testkit::need;
    use tempfile::TempDir;
    use tokio_rustls::rustls::pki_types::pem::PemObject as _;

    use super::*;

    const DAY: u64 = 86_400;
    const SERVER: &str = "-addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE";

    struct Issuer {
        openssl: PathBuf,
        folder: TempDir,
    }

    impl Issuer {
        /// Returns the PEM text of a new certificate. Its subject is its name up to a hyphen.
        fn issue(&self, name: &str, issuer: &str, days: u64, flags: &str) -> String {
            let subject = name.split('-').next().unwrap();
            let signer =
                if issuer == name { String::new() } else { format!("-CA {issuer} -CAkey {issuer}.key") };
            let key = format!("-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout {name}.key");
            let arguments =
                format!("req -x509 {key} -subj /CN={subject} -days {days} -out {name} {signer} {flags}");
            let mut openssl = Command::new(&self.openssl);
            let output =
                openssl.current_dir(&self.folder).args(arguments.split_whitespace()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            fs::read_to_string(self.folder.path().join(name)).unwrap()
        }
    }

    fn chain(parts: &[&str]) -> Chain {
        let pem = parts.concat();
        Chain::new(CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect(), &pem)
    }

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    #[test]
    fn a_chain_replaces_the_one_in_use_unless_it_is_worse() {
        let issuer = Issuer { openssl: need!(Openssl), folder: TempDir::new().unwrap() };
        let root = &*issuer.issue("root", "root", 100, "");
        let middle = &*issuer.issue("middle", "root", 50, "");
        let twin = &*issuer.issue("middle-twin", "root", 50, "");
        let brief = &*issuer.issue("brief", "root", 1, "");
        let old = &*issuer.issue("old", "middle", 10, SERVER);
        let new = &*issuer.issue("new", "middle", 60, SERVER);
        let below_brief = &*issuer.issue("below", "brief", 60, SERVER);
        let direct = &*issuer.issue("direct", "root", 60, SERVER);
        let nameless = &*issuer.issue("nameless", "root", 60, "-addext basicConstraints=CA:FALSE");
        let for_clients = format!("{SERVER} -addext extendedKeyUsage=clientAuth");
        let for_clients = &*issuer.issue("client", "root", 60, &for_clients);

        let used = chain(&[old, middle]);
        let end = used.expiry(UnixTime::now()).unwrap();
        let now = at(end - 5 * DAY);
        let check = |parts: &[&str], now| chain(parts).check_replaces(&used, now);
        for good in [&[new, middle][..], &[new, root, middle, brief], &[direct], &[new, middle, "# note\n"]] {
            assert_eq!(check(good, now), Ok(()));
        }
        for (parts, fault) in [
            (&[new][..], Fault::Shortened),
            (&[new, root], Fault::Unlinked),
            (&[new, twin], Fault::Unlinked),
            (&[new, &middle[..4]], Fault::Fragment),
            (&[new.trim_end(), middle], Fault::Fragment),
            (&[new, BEGIN, "\nAAAA\n-----END CERTIFICATE-----\n"], Fault::Fragment),
            (&[below_brief, brief], Fault::Untimely),
            (&[nameless], Fault::Nameless),
        ] {
            assert_eq!(check(parts, now), Err(fault));
            assert_eq!(check(parts, at(end + 1)), Ok(()), "the one in use has expired");
        }
        assert!(matches!(check(&[for_clients], now), Err(Fault::Unfit(_))));
        assert_eq!(check(&[new, middle], at(end - 11 * DAY)), Err(Fault::Early));
        assert_eq!(check(&[new, middle], at(end + 51 * DAY)), Err(Fault::Expired));

        // Many clients accept a certificate that is its own authority, so it can be renewed.
        let own_authority = chain(&[root]);
        assert_eq!(chain(&[middle]).check_replaces(&own_authority, now), Ok(()));
        assert_eq!(chain(&[middle, "--"]).check_replaces(&own_authority, now), Err(Fault::Fragment));
        assert_eq!(chain(&[new, middle, brief]).expiry(now), chain(&[middle]).expiry(now));
    }
}

//! Finds the faults of a certificate chain for which clients would refuse the server.
//!
//! The server knows neither the authorities that its clients trust, nor the names that they use. So it checks only the
//! chain itself, and compares it with the one in use.

use std::time::Duration;

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// The certificates of a file. The first one is the server's own.
pub(super) struct Chain {
    certificates: Vec<CertificateDer<'static>>,
    /// Whether the file has a part of another certificate, which the PEM parser has skipped.
    has_fragment: bool,
}

/// A reason why clients would refuse a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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
    #[error(
        "its other certificates are not the authorities that have issued the first one; add the right ones"
    )]
    Unlinked,
    #[error(
        "it seems to lack an intermediate certificate; use the full chain, or restart if no client needs more"
    )]
    Shortened,
    #[error("the certificate has no `subjectAltName`; issue it again with the server's names")]
    Nameless,
    #[error(
        "the certificate has none of the names that are in use now; issue it again, or restart to change the names"
    )]
    Renamed,
    #[error("the certificate is not meant for servers; issue it again with `extendedKeyUsage=serverAuth`")]
    NotForServers,
    #[error(
        "some clients refuse the certificate of an authority; issue it again with `basicConstraints=CA:FALSE`"
    )]
    Authority,
}

impl Chain {
    /// `pem` is the text from which the certificates come.
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>, pem: &str) -> Self {
        let has_skipped = pem.matches(" CERTIFICATE-----").count() != 2 * certificates.len();
        let last_line = pem.trim_end().lines().next_back().unwrap_or_default();
        let has_garbage = certificates.iter().any(|der| anchor_from_trusted_cert(der).is_err());
        Self { certificates, has_fragment: has_skipped || has_garbage || BEGIN.starts_with(last_line) }
    }

    /// Returns the last second in which all certificates that clients need are valid, in Unix time.
    pub(super) fn expiry(&self, now: UnixTime) -> Option<u64> {
        self.path(now).iter().filter_map(Link::not_after).min()
    }

    /// Returns the faults of the chain itself.
    pub(super) fn faults(&self, now: UnixTime) -> Vec<Fault> {
        let path = self.path(now);
        let Some((own, issuers)) = path.split_first() else { return Vec::new() };
        let mut faults = Vec::from_iter(own.fault(now));
        let others = [
            (self.has_fragment, Fault::Fragment),
            (issuers.iter().any(|link| link.is_untimely(now)), Fault::Untimely),
            (self.is_unlinked(&path, now), Fault::Unlinked),
            (own.names().is_empty(), Fault::Nameless),
        ];
        faults.extend(others.into_iter().filter_map(|(is_found, fault)| is_found.then_some(fault)));
        faults
    }

    /// Refuses this chain if it is not valid now, or has a fault that the one in use does not have.
    ///
    /// That also holds after the one in use has expired. Taking a faulty chain would end the alerts, but not the outage.
    pub(super) fn check_replaces(&self, used: &Self, now: UnixTime) -> Result<(), Fault> {
        // The expiry of the one in use must not hide its other faults.
        let last_valid = used.path(now).first().and_then(Link::not_after).map(Duration::from_secs);
        let tolerated = used.faults(last_valid.map_or(now, UnixTime::since_unix_epoch).min(now));
        let is_worse =
            |fault: &Fault| matches!(fault, Fault::Expired | Fault::Early) || !tolerated.contains(fault);
        match self.faults(now).into_iter().find(is_worse) {
            Some(fault) => Err(fault),
            None if self.is_shorter_than(used, now) => Err(Fault::Shortened),
            None if self.is_renamed(used) => Err(Fault::Renamed),
            None => Ok(()),
        }
    }

    /// Whether clients must trust another authority than before. A file that lacks its last certificate looks the same.
    pub(super) fn changes_authority(&self, used: &Self, now: UnixTime) -> bool {
        let authority = |chain: &Self| chain.path(now).last().map(|top| top.parsed.issuer().to_vec());
        authority(self) != authority(used)
    }

    /// Whether no client could use the same name for both chains.
    fn is_renamed(&self, used: &Self) -> bool {
        let own = self.certificates.first().and_then(Link::of);
        let (Some(own), Some(used)) = (own, used.certificates.first().and_then(Link::of)) else {
            return false;
        };
        let names = used.names();
        let shares_name = own.names().iter().any(|name| names.contains(name));
        // A wildcard covers names that differ from it.
        !(names.is_empty() || shares_name || own.covers_host_of(&used) || used.covers_host_of(&own))
    }

    /// Whether this chain ends below an intermediate authority, as far as the one in use can show that.
    fn is_shorter_than(&self, used: &Self, now: UnixTime) -> bool {
        let path = self.path(now);
        let used = used.path(now);
        let (Some(top), Some(used_top)) = (path.last(), used.last()) else { return false };
        let reaches_root = top.is_self_signed() && path.len() > 1;
        if reaches_root || top.parsed.issuer() == used_top.parsed.issuer() {
            return false;
        }
        let mut intermediates = used.iter().skip(1).filter(|link| !link.is_self_signed());
        // Authorities take turns with their intermediates, so a lone certificate can need an unknown one.
        intermediates.any(|link| path.len() == 1 || link.has_issued(top))
    }

    /// Lets the verifier of a client check the signatures, as if it trusted the end of the path.
    fn is_unlinked(&self, path: &[Link<'_>], now: UnixTime) -> bool {
        let others = &self.certificates[1..];
        let (own, anchors) = match path {
            [own] if others.is_empty() || own.is_self_signed() => return false,
            // A root can have an old format, which is not parsed as a link.
            [own] => (own, Vec::from_iter(others)),
            [own, .., top] => (own, vec![top.der]),
            [] => return false,
        };
        let anchors = Vec::from_iter(anchors.into_iter().flat_map(anchor_from_trusted_cert));
        let is_wrong = matches!(
            own.verify(&anchors, others, now),
            Err(Error::UnknownIssuer | Error::InvalidSignatureForPublicKey | Error::EndEntityUsedAsCa)
        );
        let is_no_authority = |link: &Link<'_>| matches!(link.fault(now), None | Some(Fault::NotForServers));
        is_wrong || path[1..].iter().any(|link| !link.is_self_signed() && is_no_authority(link))
    }

    /// Returns the first certificate, its issuer, and so on. Clients ignore the other ones.
    fn path(&self, now: UnixTime) -> Vec<Link<'_>> {
        let mut path = Vec::from_iter(self.certificates.first().and_then(Link::of));
        let mut others = Vec::from_iter(self.certificates.iter().skip(1).filter_map(Link::of));
        // Of two certificates with one name, a client takes the valid one.
        others.sort_by_key(|link| link.is_untimely(now));
        while let Some(top) = path.last().filter(|top| !top.is_self_signed())
            && let Some(index) = others.iter().position(|link| link.has_issued(top))
        {
            path.push(others.remove(index));
        }
        path
    }
}

/// A certificate that could be parsed. The verifier reveals most of its contents only in errors.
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

    fn verify(
        &self,
        anchors: &[TrustAnchor<'_>],
        others: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = super::provider().signature_verification_algorithms.all;
        self.parsed
            .verify_for_usage(algorithms, anchors, others, at, KeyUsage::server_auth(), None, None)
            .map(drop)
    }

    /// Returns the first fault that it has as the certificate of a server, whoever has issued it.
    fn fault(&self, now: UnixTime) -> Option<Fault> {
        match self.verify(&[], &[], now).err()? {
            Error::CertExpired { .. } => Some(Fault::Expired),
            Error::CertNotValidYet { .. } => Some(Fault::Early),
            Error::CaUsedAsEndEntity => Some(Fault::Authority),
            Error::RequiredEkuNotFoundContext(_) => Some(Fault::NotForServers),
            _ => None,
        }
    }

    fn is_untimely(&self, now: UnixTime) -> bool {
        matches!(self.fault(now), Some(Fault::Expired | Fault::Early))
    }

    fn not_after(&self) -> Option<u64> {
        match self.verify(&[], &[], UnixTime::since_unix_epoch(Duration::MAX)) {
            Err(Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
            _ => None,
        }
    }

    /// Returns its host names and addresses, in a form that is only good for comparisons.
    fn names(&self) -> Vec<String> {
        let nobody = ServerName::try_from("invalid").expect("this is a host name");
        match self.parsed.verify_is_valid_for_subject_name(&nobody) {
            Err(Error::CertNotValidForName(names)) => names.presented,
            _ => vec![String::new()],
        }
    }

    fn covers_host_of(&self, other: &Link<'_>) -> bool {
        let mut hosts = other.parsed.valid_dns_names().flat_map(ServerName::try_from);
        hosts.any(|host| self.parsed.verify_is_valid_for_subject_name(&host).is_ok())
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
        let below_direct = &*issuer.issue("second", "direct", 60, SERVER);
        let root_twin = &*issuer.issue("root-twin", "root-twin", 100, "");
        let nameless = &*issuer.issue("nameless", "root", 60, "-addext basicConstraints=CA:FALSE");
        let for_clients = format!("{SERVER} -addext extendedKeyUsage=clientAuth");
        let for_clients = &*issuer.issue("client", "root", 60, &for_clients);

        let used = chain(&[old, middle]);
        let end = used.expiry(UnixTime::now()).unwrap();
        let now = at(end - 5 * DAY);
        let check = |parts: &[&str], now| chain(parts).check_replaces(&used, now);
        for good in [&[new, middle][..], &[new, root, middle, brief], &[direct], &[new, middle, "# note\n"]] {
            assert_eq!(check(good, now), Ok(()));
            assert!(!chain(good).changes_authority(&used, now));
        }
        assert!(chain(&[new]).changes_authority(&chain(&[direct]), now));
        for (parts, fault) in [
            (&[new][..], Fault::Shortened),
            (&[new, root], Fault::Unlinked),
            (&[new, twin], Fault::Unlinked),
            (&[new, &middle[..4]], Fault::Fragment),
            (&[new.trim_end(), middle], Fault::Fragment),
            (&[new, BEGIN, "\nAAAA\n-----END CERTIFICATE-----\n"], Fault::Fragment),
            (&[below_brief, brief], Fault::Untimely),
            (&[below_brief], Fault::Shortened),
            (&[below_direct, direct], Fault::Unlinked),
            (&[new, middle, root_twin], Fault::Unlinked),
            (&[nameless], Fault::Nameless),
            (&[for_clients], Fault::NotForServers),
        ] {
            assert_eq!(check(parts, now), Err(fault));
            assert_eq!(check(parts, at(end + 1)), Err(fault), "also after the one in use has expired");
        }
        assert_eq!(check(&[new, middle], at(end + 1)), Ok(()));
        assert_eq!(check(&[new, middle], at(end - 11 * DAY)), Err(Fault::Early));
        assert_eq!(check(&[new, middle], at(end + 51 * DAY)), Err(Fault::Expired));

        // Many clients accept a certificate that is its own authority, so it can be renewed.
        let own = &*issuer.issue("own", "own", 10, "-addext subjectAltName=DNS:localhost");
        let renewed = &*issuer.issue("next", "next", 60, "-addext subjectAltName=DNS:localhost");
        let named = |name, host| {
            let flags = SERVER.replace("DNS:localhost", host);
            chain(&[&issuer.issue(name, "root", 60, &flags)])
        };
        let host = named("host", "DNS:a.example.org,IP:127.0.0.1");
        for (other, result) in [
            (named("wild", "DNS:*.example.org"), Ok(())),
            (named("address", "IP:127.0.0.1"), Ok(())),
            (named("other", "DNS:b.example.org,IP:127.0.0.2"), Err(Fault::Renamed)),
        ] {
            assert_eq!(other.check_replaces(&host, now), result);
            assert_eq!(host.check_replaces(&other, now), result);
        }
        let lone = &*issuer.issue("lone", "lone", 60, SERVER);
        assert_eq!(check(&[lone], now), Err(Fault::Shortened));
        for now in [now, at(end + DAY)] {
            assert_eq!(chain(&[renewed]).check_replaces(&chain(&[own]), now), Ok(()));
            assert_eq!(chain(&[root]).check_replaces(&chain(&[own]), now), Err(Fault::Nameless));
        }
        assert_eq!(chain(&[new, middle, brief]).expiry(now), chain(&[middle]).expiry(now));
    }
}

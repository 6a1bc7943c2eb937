//! Finds the faults of a certificate chain for which clients would refuse the server.
//!
//! The server knows neither the authorities that its clients trust, nor the names that they use. So it checks only the
//! chain itself, and compares it with the one in use.

use std::slice;
use std::time::Duration;

use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
    TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
/// The key of an authority that is not in the file, in DER: an empty algorithm, and no bits.
const UNKNOWN_KEY: &[u8] = &[0x30, 0, 0x03, 1, 0];

type Der = CertificateDer<'static>;

/// The certificates of a file, at least one. The first one is the server's own.
pub(super) struct Chain {
    certificates: Vec<Der>,
    /// Whether the file has a part of another certificate, which the PEM parser has skipped.
    has_fragment: bool,
}

/// A reason why clients would refuse a chain.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("the certificate has expired; renew it, or correct the clock")]
    Expired,
    #[error("a certificate in it is not valid yet; wait for that, or correct the clock")]
    Early,
    #[error(
        "a certificate in it is incomplete; copy the whole file again, with a line break after each certificate"
    )]
    Fragment,
    #[error("an intermediate certificate has expired; get the current one, or correct the clock")]
    Untimely,
    #[error("it lacks an authority that has issued its certificates, or has a wrong one; use the full chain")]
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
    #[error("a certificate in it is not meant for servers; issue it with `extendedKeyUsage=serverAuth`")]
    NotForServers,
    #[error(
        "some clients refuse the certificate of an authority; issue it again with `basicConstraints=CA:FALSE`"
    )]
    Authority,
    #[error("its verification fails with {0}; issue it again, or restart if your clients accept it")]
    Unverified(String),
}

impl Chain {
    /// `pem` is the text from which the certificates come.
    pub(super) fn new(certificates: Vec<Der>, pem: &str) -> Self {
        let has_skipped = pem.matches(" CERTIFICATE-----").count() != 2 * certificates.len();
        let last_line = pem.trim_end().lines().next_back().unwrap_or_default();
        let has_garbage = certificates.iter().any(|der| anchor_from_trusted_cert(der).is_err());
        Self { certificates, has_fragment: has_skipped || has_garbage || BEGIN.starts_with(last_line) }
    }

    /// Returns the last second in which all certificates that clients need are valid, in Unix time.
    pub(super) fn expiry(&self, now: UnixTime) -> Option<u64> {
        let path = verify(&self.certificates, &self.anchors(Vec::new()), now);
        path.as_ref().unwrap_or(&self.certificates).iter().filter_map(not_after).min()
    }

    /// Returns the faults for a client that trusts these authorities, and those at which the chain itself ends.
    pub(super) fn faults(&self, trusted: Vec<TrustAnchor<'_>>, now: UnixTime) -> Vec<Fault> {
        let has_expired = |der| not_after(der).is_some_and(|end| end < now.as_secs());
        let mut faults = Vec::from_iter(self.has_fragment.then_some(Fault::Fragment));
        if let Err(error) = verify(&self.certificates, &self.anchors(trusted), now) {
            faults.push(match error {
                Error::CertExpired { .. } if has_expired(&self.certificates[0]) => Fault::Expired,
                Error::CertExpired { .. } => Fault::Untimely,
                Error::CertNotValidYet { .. } => Fault::Early,
                Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => Fault::Unlinked,
                Error::CaUsedAsEndEntity => Fault::Authority,
                Error::RequiredEkuNotFoundContext(_) => Fault::NotForServers,
                // The details after the name are lists of bytes.
                other => Fault::Unverified(other.to_string().split('(').take(1).collect()),
            });
            // The verifier returns only one error, which must not hide an expired intermediate.
            faults.extend(self.certificates[1..].iter().any(has_expired).then_some(Fault::Untimely));
        }
        let is_nameless = parse(&self.certificates[0]).is_none_or(|own| names(&own).is_empty());
        faults.extend(is_nameless.then_some(Fault::Nameless));
        faults.dedup();
        faults
    }

    /// Refuses this chain if it is not valid now, or has a fault that the one in use does not have.
    ///
    /// That also holds after the one in use has expired. Taking a faulty chain would end the alerts, but not the outage.
    pub(super) fn check_replaces(&self, used: &Self, now: UnixTime) -> Result<(), Fault> {
        // The expiry of the one in use must not hide its other faults.
        let last_valid = not_after(&used.certificates[0]).map(Duration::from_secs);
        let then = last_valid.map_or(now, UnixTime::since_unix_epoch).min(now);
        let tolerated = used.faults(Vec::new(), then);
        let is_worse =
            |fault: &Fault| matches!(fault, Fault::Expired | Fault::Early) || !tolerated.contains(fault);

        // If the new file has the root of the chain in use, its key and its constraints count.
        let mut roots = Vec::from_iter(self.certificates.iter().filter_map(root));
        roots.retain(|root| verify(&used.certificates, slice::from_ref(root), then).is_ok());
        match self.faults(used.anchors(roots), now).into_iter().find(is_worse) {
            Some(fault) => Err(fault),
            None if self.is_shorter_than(used) => Err(Fault::Shortened),
            None if self.is_renamed(used) => Err(Fault::Renamed),
            None => Ok(()),
        }
    }

    /// Leaves out the certificates that clients do not need. They would later pass for faults of the chain in use.
    pub(super) fn into_path(self, used: &Self, now: UnixTime) -> Self {
        let path_to = |trusted| verify(&self.certificates, &self.anchors(trusted), now);
        match path_to(Vec::new()).or_else(|_| path_to(used.anchors(Vec::new()))) {
            Ok(certificates) => Self { certificates, ..self },
            Err(_) => self,
        }
    }

    /// Whether clients must trust another authority than before. A file that lacks its last certificate looks the same.
    pub(super) fn changes_authority(&self, used: &Self) -> bool {
        let anchors = used.anchors(Vec::new());
        let mut issued = parse(&self.certificates[0]).into_iter().chain(self.intermediates());
        !issued.any(|issued| anchors.iter().any(|anchor| *anchor.subject == *issued.issuer()))
    }

    /// Whether no client could use the same name for both chains.
    fn is_renamed(&self, used: &Self) -> bool {
        let [Some(own), Some(used)] = [self, used].map(|it| parse(&it.certificates[0])) else { return false };
        let used_names = names(&used);
        let shares_name = names(&own).iter().any(|name| used_names.contains(name));
        // A wildcard covers names that differ from it.
        !(used_names.is_empty() || shares_name || covers_host(&own, &used) || covers_host(&used, &own))
    }

    /// Whether this chain ends below an intermediate authority, as far as the one in use can show that.
    fn is_shorter_than(&self, used: &Self) -> bool {
        let mut absent = self.anchors(Vec::new());
        absent.retain(|anchor| *anchor.subject_public_key_info == *UNKNOWN_KEY);
        let lacks = |name: &[u8]| absent.iter().any(|anchor| *anchor.subject == *name);
        // Authorities take turns with their intermediates, so a lone certificate can need an unknown one.
        let is_lone = self.certificates.len() == 1;
        self.changes_authority(used) && used.intermediates().any(|other| is_lone || lacks(other.subject()))
    }

    /// Adds the authorities at which the chain ends: its roots, and the issuers that the file does not contain.
    fn anchors<'a>(&'a self, mut anchors: Vec<TrustAnchor<'a>>) -> Vec<TrustAnchor<'a>> {
        anchors.extend(self.certificates.iter().filter_map(root));
        let present = Vec::from_iter(self.certificates.iter().flat_map(anchor_from_trusted_cert));
        // If the file has other certificates, one of them should have issued the server's own.
        let lone = if self.certificates.len() == 1 { parse(&self.certificates[0]) } else { None };
        for issued in self.intermediates().chain(lone) {
            if !anchors.iter().chain(&present).any(|known| *known.subject == *issued.issuer()) {
                anchors.push(TrustAnchor {
                    subject: issued.issuer().to_vec().into(),
                    subject_public_key_info: UNKNOWN_KEY.into(),
                    name_constraints: None,
                });
            }
        }
        anchors
    }

    fn intermediates(&self) -> impl Iterator<Item = EndEntityCert<'_>> {
        self.certificates[1..].iter().filter(|der| root(der).is_none()).filter_map(parse)
    }
}

/// Accepts every signature by [`UNKNOWN_KEY`]. So the verifier checks the rest of a chain without its root.
#[derive(Debug)]
struct Unchecked(AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for Unchecked {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        AlgorithmIdentifier::from_slice(&[])
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }
}

/// Verifies the first certificate as a client does. Returns the certificates of the path that it has found.
fn verify(chain: &[Der], anchors: &[TrustAnchor<'_>], at: UnixTime) -> Result<Vec<Der>, Error> {
    let mut algorithms = super::provider().signature_verification_algorithms.all.to_vec();
    let unchecked = Vec::from_iter(algorithms.iter().map(|real| Unchecked(real.signature_alg_id())));
    algorithms.extend(unchecked.iter().map(|it| it as &dyn SignatureVerificationAlgorithm));

    let own = EndEntityCert::try_from(&chain[0])?;
    let path =
        own.verify_for_usage(&algorithms, anchors, &chain[1..], at, KeyUsage::server_auth(), None, None)?;
    let is_issuer = |der: &&Der| {
        path.intermediate_certificates().any(|it| it.der() == **der)
            || root(der).as_ref() == Some(path.anchor())
    };
    Ok(chain[..1].iter().chain(chain[1..].iter().filter(is_issuer)).cloned().collect())
}

fn parse(der: &Der) -> Option<EndEntityCert<'_>> {
    EndEntityCert::try_from(der).ok()
}

/// Returns the authority of a certificate that is its own issuer.
fn root(der: &Der) -> Option<TrustAnchor<'_>> {
    let anchor = anchor_from_trusted_cert(der).ok()?;
    let is_root = match parse(der) {
        Some(parsed) => parsed.subject() == parsed.issuer(),
        // A root can have an old format, whose issuer the verifier does not reveal.
        None => memchr::memmem::find_iter(der, &*anchor.subject).count() > 1,
    };
    is_root.then_some(anchor)
}

/// The verifier reveals this time only in an error.
fn not_after(der: &Der) -> Option<u64> {
    match verify(slice::from_ref(der), &[], UnixTime::since_unix_epoch(Duration::MAX)) {
        Err(Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
        _ => None,
    }
}

/// Returns the host names and addresses, in a form that is only good for comparisons.
fn names(own: &EndEntityCert<'_>) -> Vec<String> {
    let nobody = ServerName::try_from("invalid").expect("this is a host name");
    match own.verify_is_valid_for_subject_name(&nobody) {
        Err(Error::CertNotValidForName(names)) => names.presented,
        _ => vec![String::new()],
    }
}

fn covers_host(own: &EndEntityCert<'_>, other: &EndEntityCert<'_>) -> bool {
    let mut hosts = other.valid_dns_names().flat_map(ServerName::try_from);
    hosts.any(|host| own.verify_is_valid_for_subject_name(&host).is_ok())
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
        let nameless = &*issuer.issue("nameless", "root", 60, "-addext basicConstraints=CA:FALSE");
        let for_clients = format!("{SERVER} -addext extendedKeyUsage=clientAuth");
        let for_clients = &*issuer.issue("client", "root", 60, &for_clients);

        let used = chain(&[old, middle]);
        let end = used.expiry(UnixTime::now()).unwrap();
        let now = at(end - 5 * DAY);
        let check = |parts: &[&str], now| chain(parts).check_replaces(&used, now);
        for good in [&[new, middle][..], &[new, root, middle, brief], &[direct], &[new, middle, "# note\n"]] {
            assert_eq!(check(good, now), Ok(()));
            assert!(!chain(good).changes_authority(&used));
        }
        assert!(chain(&[new]).changes_authority(&chain(&[direct])));
        for (parts, fault) in [
            (&[new][..], Fault::Shortened),
            (&[new, root], Fault::Unlinked),
            (&[new, twin], Fault::Unlinked),
            (&[new, &middle[..4]], Fault::Fragment),
            (&[new.trim_end(), middle], Fault::Fragment),
            (&[new, BEGIN, "\nAAAA\n-----END CERTIFICATE-----\n"], Fault::Fragment),
            (&[below_brief, brief], Fault::Untimely),
            (&[below_brief], Fault::Shortened),
            (&[below_direct, direct], Fault::Unverified("EndEntityUsedAsCa".into())),
            (&[nameless], Fault::Nameless),
            (&[for_clients], Fault::NotForServers),
        ] {
            assert_eq!(check(parts, now).as_ref(), Err(&fault));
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

    #[test]
    fn any_new_error_of_the_verifier_refuses_a_chain() {
        let issuer = Issuer { openssl: need!(Openssl), folder: TempDir::new().unwrap() };
        let limit = "-addext nameConstraints=critical,permitted;DNS:localhost";
        let wide = SERVER.replace("DNS:localhost", "DNS:localhost,DNS:example.org");
        let root = &*issuer.issue("root", "root", 100, limit);
        let middle = &*issuer.issue("middle", "root", 50, "");
        let old = &*issuer.issue("old", "middle", 10, SERVER);
        let outside = &*issuer.issue("outside", "middle", 10, &wide);
        let below = |flags: &str, own: &str| {
            let other = issuer.issue("other", "root", 50, flags);
            issuer.issue("new", "other", 10, own) + &other
        };
        let last = issuer.issue("last", "root", 50, "-addext basicConstraints=CA:TRUE,pathlen:0");
        let deeper = issuer.issue("deeper", "last", 50, "");
        let too_deep = [issuer.issue("deep", "deeper", 10, SERVER), deeper, last].concat();

        let unverified = |name: &str| Fault::Unverified(name.into());
        for (used, new, fault) in [
            (&[old, middle][..], below(limit, &wide), unverified("NameConstraintViolation")),
            (&[old, middle], [outside, middle, root].concat(), unverified("NameConstraintViolation")),
            (&[old, middle, root], [outside, middle].concat(), unverified("NameConstraintViolation")),
            (&[old, middle], too_deep, unverified("PathLenConstraintViolated")),
            (&[old, middle], below("-addext extendedKeyUsage=clientAuth", SERVER), Fault::NotForServers),
            (
                &[old, middle],
                below("-addext 1.2.3=critical,DER:0500", SERVER),
                unverified("UnsupportedCriticalExtension"),
            ),
            (&[old, middle], below("-sha1", SERVER), unverified("UnsupportedSignatureAlgorithmContext")),
        ] {
            let now = UnixTime::now();
            assert_eq!(chain(&[&new]).check_replaces(&chain(used), now), Err(fault));
            assert_eq!(chain(&[&new]).check_replaces(&chain(&[&new]), now), Ok(()));
        }
    }

    #[test]
    fn certificates_that_a_client_does_not_need_never_refuse_a_chain() {
        let issuer = Issuer { openssl: need!(Openssl), folder: TempDir::new().unwrap() };
        issuer.issue("root", "root", 100, "");
        let middle = &*issuer.issue("middle", "root", 50, "");
        let own = &*issuer.issue("own", "middle", 10, SERVER);
        let direct = &*issuer.issue("direct", "root", 10, SERVER);
        let middle_twin = &*issuer.issue("middle-twin", "root", 50, "");
        let root_twin = &*issuer.issue("root-twin", "root-twin", 100, "");
        let former = &*issuer.issue("former", "former", 100, "");
        let expired_cross = &*issuer.issue("root-cross", "former", 1, "-key root.key");

        let used = chain(&[own, middle]);
        let now = at(used.expiry(UnixTime::now()).unwrap() - 5 * DAY);
        for parts in [
            &[own, middle_twin, middle][..],
            &[own, middle, root_twin],
            &[own, middle, expired_cross],
            &[direct, former],
        ] {
            assert_eq!(chain(parts).check_replaces(&used, now), Ok(()));
            assert!(!chain(parts).changes_authority(&used));

            let next = chain(parts).into_path(&used, now);
            assert!(next.expiry(now) > Some(now.as_secs()));
            assert_eq!(chain(&[own, middle]).check_replaces(&next, now), Ok(()));
            assert_eq!(chain(&[own, middle_twin]).check_replaces(&next, now), Err(Fault::Unlinked));
        }
    }
}

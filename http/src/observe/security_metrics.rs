//! The metrics of the files with the tokens and the certificate. The program that reads these files sets them.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::metrics::encode_gauge;

/// The state of these files. A member is `None` if the server has no such file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecurityState {
    /// Whether the server has refused the current file of tokens, and uses an earlier one.
    pub has_refused_access: Option<bool>,
    /// The same for the certificate and its key.
    pub has_refused_certificate: Option<bool>,
    /// The end of the certificate in use, in Unix time.
    pub certificate_expiry: Option<u64>,
}

impl Collector for SecurityState {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let files = [("access", self.has_refused_access), ("certificate", self.has_refused_certificate)];
        if files.iter().any(|(_, has_refused)| has_refused.is_some()) {
            let help =
                "1 if the server has refused the current version of this file, and uses an earlier one";
            let mut family = encoder.encode_descriptor("reload_failed", help, None, MetricType::Gauge)?;
            for (file, has_refused) in files {
                let Some(has_refused) = has_refused else { continue };
                family.encode_family(&[("file", file)])?.encode_gauge(&i64::from(has_refused))?;
            }
        }

        let Some(expiry) = self.certificate_expiry else { return Ok(()) };
        let help = "The Unix time at which the certificate in use, or an intermediate one, expires";
        encode_gauge(&mut encoder, "certificate_expiry_timestamp_seconds", help, expiry)
    }
}

//! Explains the errors of `rustls` that common mistakes in a certificate cause.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Returns the cause of `error` and its remedy, if they are known.
pub(super) fn of(error: &Error) -> Option<&'static str> {
    use CertificateError::{InvalidPurpose, InvalidPurposeContext, Other};
    Some(match error {
        Error::AlertReceived(AlertDescription::DecryptError | AlertDescription::UnknownCA) => {
            "use a certificate that the other side's authority has signed"
        }
        Error::AlertReceived(AlertDescription::CertificateUnknown) => {
            "check that the certificate has `basicConstraints=CA:FALSE`"
        }
        Error::AlertReceived(AlertDescription::UnsupportedCertificate)
        | Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }) => {
            "issue the certificate with `extendedKeyUsage=serverAuth,clientAuth`"
        }
        // Only the names of these errors are public.
        Error::InvalidCertificate(Other(other)) => match &*format!("{:?}", other.0) {
            "UnsupportedCertVersion" => "issue the certificate with the extension `subjectAltName`",
            "CaUsedAsEndEntity" => "issue the certificate with `basicConstraints=CA:FALSE`",
            _ => return None,
        },
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side does not use TLS"
        }
        _ => return None,
    })
}

/// Returns the message of `error`, followed by its remedy if that is known.
pub(super) fn explain(error: &Error) -> String {
    of(error).map_or_else(|| error.to_string(), |remedy| format!("{error} ({remedy})"))
}

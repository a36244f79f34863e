//! A PEM reader that tolerates the formatting introduced by editors, shells and secret stores.

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Returns the certificates in `file`. Fails if there are none.
pub(super) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = normalize(file);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match certificates.map_err(describe)? {
        none if none.is_empty() => Err("no certificate found, expected a PEM file".to_owned()),
        certificates => Ok(certificates),
    }
}

/// Returns the first private key in `file`.
pub(super) fn key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = normalize(file);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if text.contains("ENCRYPTED") => {
            "the key is encrypted, expected a key without a passphrase".to_owned()
        }
        Error::NoItemsFound => "no private key found, expected a PEM file".to_owned(),
        error => describe(error),
    })
}

/// Puts each `BEGIN` and `END` marker at the start of a line of its own. The parser silently skips a section otherwise.
fn normalize(file: &[u8]) -> String {
    // PEM is ASCII. Dropping all other bytes removes byte order marks, and decodes UTF-16.
    let ascii = file.iter().filter(|byte| matches!(byte, 1..=127));
    let text: String = ascii.map(|&byte| char::from(byte)).collect();
    // Unescape line endings that were escaped for JSON or an environment variable.
    let text = text.replace("\\n", "\n").replace("\\r", "\r");
    let mut normal = String::new();
    for mut line in text.split(['\r', '\n']).filter(|line| !line.trim_start().starts_with('#')) {
        while let Some((before, marker, after)) = split_at_marker(line) {
            normal.extend([before.trim(), "\n", marker, "\n"]);
            line = after;
        }
        normal.extend([line.trim(), "\n"]);
    }
    normal
}

/// Returns the first marker in `line`, with the text before and after it.
fn split_at_marker(line: &str) -> Option<(&str, &str, &str)> {
    const DASHES: &str = "-----";
    let start = ["-----BEGIN ", "-----END "].iter().filter_map(|it| line.find(it)).min()?;
    let label = start + DASHES.len();
    let end = label + line[label..].find(DASHES)? + DASHES.len();
    Some((&line[..start], &line[start..end], &line[end..]))
}

/// Formats a parser error. The parser's own messages print lines as lists of byte values.
fn describe(error: Error) -> String {
    match error {
        Error::MissingSectionEnd { .. } => {
            "an END line is missing; the file may be truncated".to_owned()
        }
        Error::IllegalSectionStart { .. } => "a BEGIN line is malformed".to_owned(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECTION: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBAUG\n-----END CERTIFICATE-----\n";

    #[test]
    fn sections_are_parsed_in_any_encoding_and_line_format() {
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| {
            format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect::<Vec<_>>()
        };
        let variants = [
            SECTION.replace('\n', "\r\n").into_bytes(),
            SECTION.replace('\n', "\r").into_bytes(),
            SECTION.replace('\n', " ").into_bytes(),
            SECTION.replace('\n', "\\n").into_bytes(),
            SECTION.replace('\n', "\t\n\n  ").into_bytes(),
            SECTION.trim_end().into(),
            format!("\u{feff}{SECTION}").into_bytes(),
            format!("Bag Attributes\nsubject=CN = é\n{SECTION}").into_bytes(),
            utf16(SECTION, u16::to_le_bytes),
            utf16(SECTION, u16::to_be_bytes),
        ];
        let expected = vec![CertificateDer::from(vec![1, 2, 3, 4, 5, 6]); 2];
        for variant in variants {
            // Concatenate two files, as in a certificate chain.
            let text = String::from_utf8_lossy(&variant);
            assert_eq!(certificates(&variant.repeat(2)), Ok(expected.clone()), "{text:?}");
        }
    }

    #[test]
    fn commented_out_section_is_ignored() {
        let commented: String = SECTION.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(certificates((commented + SECTION).as_bytes()).map(|it| it.len()), Ok(1));
    }

    #[test]
    fn errors_name_the_cause() {
        let cut_short = certificates(&SECTION.as_bytes()[..35]).expect_err("it is cut short");
        assert!(cut_short.contains("END line is missing"), "{cut_short}");
        let encrypted = SECTION.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY");
        for (file, cause) in [(SECTION, "no private key"), (&encrypted, "is encrypted")] {
            assert!(key(file.as_bytes()).is_err_and(|error| error.contains(cause)), "{cause}");
        }
    }
}

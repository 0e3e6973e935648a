//! The subject of a certificate as Java's `X500Principal.getName()` writes it (RFC 2253, the most specific
//! part first), because access control lists and mapping rules name clients in this form.

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{self, Encode, Tag, Tagged};
use x509_cert::name::Name;

/// Attribute types that have a name. All others are written as numbers.
const NAMES: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(super) fn of(certificate: &CertificateDer<'_>) -> der::Result<String> {
    Ok(subject_text(super::parse_certificate(certificate)?.tbs_certificate().subject()))
}

/// A certificate's subject or issuer in the form of
/// [`Connection::certificate`](crate::Connection::certificate).
pub fn subject_text(name: &Name) -> String {
    let parts = name.iter_rdn().map(|part| {
        let attributes: Vec<String> = part.iter().map(attribute).collect();
        attributes.join("+")
    });
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let kind = attribute.oid.to_string();
    let name = NAMES.iter().find(|(oid, _)| *oid == kind).map(|(_, name)| *name);
    // Java reads any of these strings as UTF-8, and loses invalid bytes. Here a value that is not UTF-8 is
    // written in hex, which loses none.
    let is_string = matches!(
        attribute.value.tag(),
        Tag::PrintableString | Tag::Utf8String | Tag::TeletexString | Tag::Ia5String | Tag::BmpString
    );
    let value = std::str::from_utf8(attribute.value.value()).ok().filter(|_| is_string);
    match (name, value) {
        (Some(name), Some(value)) => format!("{name}={}", escaped(value)),
        (name, _) => format!("{}=#{}", name.unwrap_or(&kind), der_in_hex(&attribute.value)),
    }
}

/// Escapes special characters, and spaces at both ends, with a backslash.
fn escaped(value: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let first = value.len() - value.trim_start_matches(BLANK).len();
    let end = value.trim_end_matches(BLANK).len();
    let mut escaped = String::with_capacity(value.len());
    for (at, char) in value.char_indices() {
        if char == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if at < first || at >= end || ",=+<>#;\"\\".contains(char) {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

fn der_in_hex(value: &impl Encode) -> String {
    hex::encode(value.to_der().expect("what was decoded can be encoded"))
}

#[cfg(test)]
mod tests {
    use x509_cert::der::Decode;

    use super::*;

    /// The name with that DER, in hexadecimal digits.
    fn name(digits: &str) -> String {
        let der = hex::decode(digits).unwrap();
        subject_text(&Name::from_der(&der).unwrap())
    }

    #[test]
    fn subjects_are_written_as_java_17_writes_them() {
        let known = [
            (
                "3071310b300906035504061302435a3110300e06035504080c07426f68656d6961310e300c06035504070c055072616861310f300d060355040a\
                 0c06566c746176613110300e060355040b0c0742726f6b657273311d301b06035504030c1462726f6b65722d312e6578616d706c652e636f6d",
                "CN=broker-1.example.com,OU=Brokers,O=Vltava,L=Praha,ST=Bohemia,C=CZ",
            ),
            (
                "305e31133011060a0992268993f22c6401191603636f6d31173015060a0992268993f22c64011916076578616d706c6531153013060a09922689\
                 93f22c6401010c05616c6963653117301506035504090c0e4e61204872616462c3a163682031",
                "STREET=Na Hradbách 1,UID=alice,DC=example,DC=com",
            ),
            (
                "302a310a3008060355040a0c0178311c301a06092a864886f70d010901160d61406578616d706c652e636f6d",
                "1.2.840.113549.1.9.1=#160d61406578616d706c652e636f6d,O=x",
            ),
            (
                "3028310a300806035504030c0178310d300b0603550405130431323a33310b3009060355040c0c024472",
                "2.5.4.12=#0c024472,2.5.4.5=#130431323a33,CN=x",
            ),
            (
                "303a310a3008060355040a0c0178312c300a060355040b0c036f7073300c06035504030c05616c6963653010060a0992268993f22c6401010c02\
                 3137",
                "OU=ops+CN=alice+UID=17,O=x",
            ),
            (
                "303531233021060355040a0c1a612c2062202b20633b20226422203c653e205c20663d67202368310e300c06035504030c05236c656164",
                r#"CN=\#lead,O=a\, b \+ c\; \"d\" \<e\> \\ f\=g \#h"#,
            ),
            (
                "30343118301606035504030c0f202074776f2020616e64206f6e6520310a3008060355040b0c0120310c300a060355040a0c030d780d",
                "O=\\\rx\\\r,OU=\\ ,CN=\\ \\ two  and one\\ ",
            ),
            ("301f311d301b06035504030c1444766fc599c3a16b20e6bca2e5ad9720f09f8eba", "CN=Dvořák 漢字 🎺"),
            ("300e310c300a06035504030c03610062", r"CN=a\00b"),
            ("3010310e300c06035504031405706c61696e", "CN=plain"),
            ("3010310e300c06035504031a05706c61696e", "CN=#1a05706c61696e"),
            ("300b3109300706035504030c00", "CN="),
            ("3000", ""),
        ];
        for (der, text) in known {
            assert_eq!(name(&der.replace(' ', "")), text);
        }
    }

    #[test]
    fn two_subjects_that_are_not_utf_8_stay_two() {
        assert_eq!(name("3010310e300c060355040314055a6f66ed6e"), "CN=#14055a6f66ed6e");
        assert_ne!(name("300e310c300a06035504030c0361ff62"), name("300e310c300a06035504030c0361fe62"));
    }
}

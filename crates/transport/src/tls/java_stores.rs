//! Reads PKCS12 and JKS stores. The format is detected by content: since Java 9, `keytool` writes PKCS12
//! even to a file named `.jks`.

use jks::common::{PRIVATE_KEY_TAG, TRUSTED_CERT_TAG, VERSION_02, WHITENER_MESSAGE};
use jks::decoder::Decoder;
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as Pkcs12Error;

use super::StorePasswords;
use super::error::Problem;

const JKS_DIGEST_BYTES: usize = 20;

#[derive(Clone, Copy)]
pub(super) enum Format {
    Pkcs12,
    Jks,
    Jceks,
}

/// A private key in PKCS#8, with its certificate chain. Both are DER.
pub(super) struct KeyEntry {
    pub key: Vec<u8>,
    pub certificates: Vec<Vec<u8>>,
}

impl Format {
    pub fn detect(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => Some(Self::Jks),
            [0xce, 0xce, 0xce, 0xce, ..] => Some(Self::Jceks),
            // An ASN.1 sequence that begins with the version, 3.
            [0x30, length, rest @ ..] => {
                let content = rest.get(usize::from(length.saturating_sub(0x80))..)?;
                content.starts_with(&[2, 1, 3]).then_some(Self::Pkcs12)
            }
            _ => None,
        }
    }

    /// The store's only private key. With several, any choice could authenticate as the wrong principal.
    pub fn key_entry(self, bytes: &[u8], passwords: &StorePasswords) -> Result<KeyEntry, Problem> {
        match self {
            Self::Pkcs12 => {
                let archive = open_pkcs12(bytes, passwords)?;
                let key = only_key(archive.keys)?.key.as_der().to_vec();
                let chain = archive.certs.iter().filter(|bag| !bag.trusted);
                Ok(KeyEntry { key, certificates: chain.map(|bag| bag.cert.as_der().to_vec()).collect() })
            }
            Self::Jks => {
                // The library panics on a corrupted key, so the store's digest has to be checked first.
                let store_password = passwords.store.as_deref().ok_or(Problem::NoStorePassword)?;
                let entry = only_key(JksStore::open(bytes, Some(store_password))?.keys)?;
                let password = utf_16(passwords.key.as_deref().unwrap_or(store_password));
                let key = jks::keyprotector::decrypt(&entry.key, &password, <[u8]>::to_vec);
                Ok(KeyEntry { key: key.map_err(|_| Problem::WrongKeyPassword)?, ..entry })
            }
            Self::Jceks => Err(Problem::Jceks),
        }
    }

    /// As in Java, a key entry contributes its own certificate, but not the authorities of its chain.
    pub fn trusted_certificates(
        self,
        bytes: &[u8],
        passwords: &StorePasswords,
    ) -> Result<Vec<Vec<u8>>, Problem> {
        match self {
            Self::Pkcs12 => {
                let bags = open_pkcs12(bytes, passwords)?.certs;
                // OpenSSL marks no certificate as trusted. Such a store is read like a PEM file.
                let has_marks = bags.iter().any(|bag| bag.trusted);
                let trusted =
                    bags.iter().filter(|bag| !has_marks || bag.trusted || bag.local_key_id.is_some());
                Ok(trusted.map(|bag| bag.cert.as_der().to_vec()).collect())
            }
            Self::Jks => {
                let JksStore { keys, mut trusted } = JksStore::open(bytes, passwords.store.as_deref())?;
                trusted.extend(keys.into_iter().filter_map(|entry| entry.certificates.into_iter().next()));
                Ok(trusted)
            }
            Self::Jceks => Err(Problem::Jceks),
        }
    }
}

fn only_key<T>(keys: Vec<T>) -> Result<T, Problem> {
    match keys.len() {
        0 | 1 => keys.into_iter().next().ok_or(Problem::NoKeyEntry),
        count => Err(Problem::SeveralKeyEntries(count)),
    }
}

fn open_pkcs12(bytes: &[u8], passwords: &StorePasswords) -> Result<Pkcs12Archive, Problem> {
    let password = passwords.store.as_deref().or(passwords.key.as_deref());
    Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| match error {
        Pkcs12Error::MacError(_) if password.is_none() => Problem::NoStorePassword,
        Pkcs12Error::MacError(_) => Problem::WrongStorePassword,
        other => Problem::UnreadableStore(other.to_string()),
    })
}

fn utf_16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

#[derive(Default)]
struct JksStore {
    /// The keys are still encrypted.
    keys: Vec<KeyEntry>,
    trusted: Vec<Vec<u8>>,
}

impl JksStore {
    /// As in Java, the digest is checked only if there is a password.
    fn open(bytes: &[u8], password: Option<&str>) -> Result<Self, Problem> {
        let (content, mut digest) = bytes.split_at(bytes.len().saturating_sub(JKS_DIGEST_BYTES));
        let store = Self::parse(content)
            .ok_or_else(|| Problem::UnreadableStore("it is truncated or corrupted".to_owned()))?;
        if let Some(password) = password {
            let mut decoder = Decoder::new(&mut digest);
            decoder.update_digest(&utf_16(password));
            decoder.update_digest(WHITENER_MESSAGE);
            decoder.update_digest(content);
            decoder.verify_digest().map_err(|_| Problem::WrongStorePassword)?;
        }
        Ok(store)
    }

    /// Splits the entries here, because the library's loader allocates whatever a corrupted length asks for,
    /// and cannot open a truststore without its password.
    fn parse(content: &[u8]) -> Option<Self> {
        let mut fields = JksFields(content);
        let _magic = fields.number()?;
        if fields.number()? != VERSION_02 {
            return None;
        }
        let mut store = Self::default();
        for _ in 0..fields.number()? {
            let tag = fields.number()?;
            let _alias = fields.text()?;
            let _creation_time = fields.take(8)?;
            match tag {
                TRUSTED_CERT_TAG => store.trusted.push(fields.certificate()?),
                PRIVATE_KEY_TAG => {
                    let key = fields.bytes()?;
                    let count = fields.number()?;
                    let certificates = (0..count).map(|_| fields.certificate()).collect::<Option<_>>()?;
                    store.keys.push(KeyEntry { key, certificates });
                }
                _ => return None,
            }
        }
        Some(store)
    }
}

struct JksFields<'a>(&'a [u8]);

impl<'a> JksFields<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn bytes(&mut self) -> Option<Vec<u8>> {
        let length = self.number()?;
        self.take(length as usize).map(<[u8]>::to_vec)
    }

    fn certificate(&mut self) -> Option<Vec<u8>> {
        let _type = self.text()?;
        self.bytes()
    }
}

//! Certificate revocation lists (CRLs).

use crate::formats::certificate::{read_algorithm, read_name};
use crate::formats::der::{ENUMERATED, INTEGER, Reader, SEQUENCE, constructed};
use crate::formats::extensions::{AUTHORITY_KEY_ID, Extension};
use crate::formats::time;

const MALFORMED: &str = "x509: malformed crl";

// The OIDs below 2.5.29.
const CRL_NUMBER: &[u8] = &[0x55, 0x1d, 20];
const REASON_CODE: &[u8] = &[0x55, 0x1d, 21];

/// The parts of a list that a member uses.
pub(crate) struct RevocationList {
    /// The absolute values of the revoked serial numbers, which is what etcd compares.
    pub(crate) serials: Vec<Vec<u8>>,
    pub(crate) next_update: Option<i64>,
}

impl RevocationList {
    /// Reads one list. Unlike Go, this accepts version 1, which has no version field, because
    /// `openssl ca -gencrl` writes that unless it is configured to number its lists.
    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, String> {
        let mut outer = input.sequence().ok_or(MALFORMED)?;
        let mut fields = outer.sequence().ok_or("x509: malformed tbs crl")?;
        if fields.is_at(INTEGER) {
            let version = fields.int64(INTEGER).ok_or(MALFORMED)?;
            // The field counts from zero.
            if version != 1 {
                return Err(format!("x509: unsupported crl version: {version}"));
            }
        }
        read_algorithm(&mut fields, &mut outer)?;
        outer.bits().ok_or("x509: malformed signature")?;
        read_name(&mut fields)?;
        time::read(&mut fields)?;
        let next_update = time::is_next(&fields).then(|| time::read(&mut fields));
        let next_update = next_update.transpose()?;
        let mut entries = fields.optional(SEQUENCE).ok_or(MALFORMED)?;
        let mut serials = Vec::new();
        while !entries.is_empty() {
            serials.push(revoked_serial(entries.sequence().ok_or(MALFORMED)?)?);
        }
        if fields.is_at(constructed(0)) {
            let list = fields
                .nested(constructed(0))
                .and_then(|mut field| field.sequence());
            check_extensions(list.ok_or("x509: malformed extensions")?)?;
        }
        // Go ignores unknown fields, but entries with a damaged tag look like one.
        if serials.is_empty() && !fields.is_empty() {
            return Err("x509: malformed crl: unknown data in place of the entries".to_owned());
        }
        Ok(Self {
            serials,
            next_update,
        })
    }
}

/// Parses an entry, and returns its serial number.
fn revoked_serial(mut entry: Reader<'_>) -> Result<Vec<u8>, &'static str> {
    let serial = entry
        .integer(INTEGER)
        .ok_or("x509: malformed serial number")?;
    time::read(&mut entry)?;
    let list = entry
        .optional(SEQUENCE)
        .ok_or("x509: malformed extensions")?;
    for mut extension in Extension::parse_list(list)? {
        if extension.oid == REASON_CODE && extension.value.int64(ENUMERATED).is_none() {
            return Err("x509: malformed reasonCode extension");
        }
    }
    Ok(serial.magnitude())
}

fn check_extensions(list: Reader<'_>) -> Result<(), String> {
    for mut extension in Extension::parse_list(list)? {
        if extension.oid == AUTHORITY_KEY_ID {
            extension.authority_key_id()?;
        } else if extension.oid == CRL_NUMBER {
            extension
                .value
                .integer(INTEGER)
                .ok_or("x509: malformed crl number")?;
        }
    }
    Ok(())
}

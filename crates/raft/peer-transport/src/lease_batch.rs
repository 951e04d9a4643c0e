//! The wire format of `/leases/batch`.

use lease::{Outcome, Verdict};

/// Stands for a lease that the follower must forward on its own.
const RENEW_ALONE: i64 = 0;
/// Stands for a lease that does not exist.
const GONE: i64 = -1;

/// The request, which has lease IDs, and the response, which has their TTLs in the same order.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct LeaseBatch {
    #[prost(sfixed64, repeated, tag = "1")]
    pub values: Vec<i64>,
}

impl LeaseBatch {
    pub fn from_verdicts(verdicts: &[Verdict]) -> Self {
        let encode = |verdict: &Verdict| match *verdict {
            Verdict::Final(Outcome::Renewed(ttl)) => ttl,
            Verdict::Final(Outcome::Gone) => GONE,
            Verdict::RenewAlone => RENEW_ALONE,
        };
        let values = verdicts.iter().map(encode).collect();
        Self { values }
    }

    pub fn to_verdicts(&self) -> Vec<Verdict> {
        let decode = |value: &i64| match *value {
            ..=GONE => Verdict::Final(Outcome::Gone),
            RENEW_ALONE => Verdict::RenewAlone,
            ttl => Verdict::Final(Outcome::Renewed(ttl)),
        };
        self.values.iter().map(decode).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_keep_their_released_encoding() {
        let verdicts = [
            Verdict::Final(Outcome::Renewed(5)),
            Verdict::Final(Outcome::Gone),
            Verdict::RenewAlone,
        ];
        let batch = LeaseBatch::from_verdicts(&verdicts);
        assert_eq!(batch.values, [5, -1, 0]);
        assert_eq!(batch.to_verdicts(), verdicts);
    }
}

//! Responses whose last pairs are read while they are sent.

use mvcc::DeferredRange;

/// A response, and the pairs that it still lacks.
#[derive(Debug)]
pub struct Partial<R> {
    /// The response with the pairs that were read at once.
    pub response: R,
    /// The other pairs.
    pub rest: Rest,
}

impl<R> From<R> for Partial<R> {
    fn from(response: R) -> Self {
        let rest = Rest::None;
        Self { response, rest }
    }
}

impl<R> Partial<R> {
    /// Converts the response.
    pub fn map<S>(self, convert: impl FnOnce(R) -> S) -> Partial<S> {
        Partial {
            response: convert(self.response),
            rest: self.rest,
        }
    }
}

/// The deferred pairs of a response, in the shape of that response.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Rest {
    /// The response is complete.
    #[default]
    None,
    /// The pairs that follow those of a range, or the previous pairs of a put or a deletion.
    Pairs(DeferredRange),
    /// The rest of each operation of a transaction.
    Operations(Vec<Self>),
}

impl From<Option<DeferredRange>> for Rest {
    fn from(range: Option<DeferredRange>) -> Self {
        range.map_or(Self::None, Self::Pairs)
    }
}

impl Rest {
    /// Returns the deferred pairs of a response that is not a transaction's.
    pub const fn pairs(&self) -> Option<&DeferredRange> {
        match self {
            Self::Pairs(range) => Some(range),
            Self::None | Self::Operations(_) => None,
        }
    }

    /// Returns the rest of a transaction's operation.
    pub fn operation(&self, position: usize) -> &Self {
        match self {
            Self::Operations(all) => all.get(position).unwrap_or(&Self::None),
            Self::None | Self::Pairs(_) => &Self::None,
        }
    }

    /// Records that an operation with this `rest` was inserted into a transaction's response.
    pub fn insert(&mut self, position: usize, rest: Self) {
        match self {
            Self::Operations(all) => {
                all.resize(all.len().max(position), Self::None);
                all.insert(position, rest);
            }
            _ if rest == Self::None => {}
            _ => {
                *self = Self::Operations(Vec::new());
                self.insert(position, rest);
            }
        }
    }

    /// Returns the encoded length of all deferred pairs.
    pub fn encoded_len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::Pairs(range) => range.encoded_len(),
            Self::Operations(all) => all.iter().map(Self::encoded_len).sum(),
        }
    }
}

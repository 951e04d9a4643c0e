//! Unordered reads of a whole bucket, in chunks that each cover a contiguous part of the file.

use std::ops::ControlFlow;

use crate::{Bucket, Error, View};

/// The pairs of a bucket, divided into chunks that threads can read in parallel. Reading the chunks
/// in the order of their numbers reads the file sequentially.
#[derive(Debug)]
pub struct Chunks<'v> {
    pub(crate) view: &'v View,
    pub(crate) bucket: Bucket,
    /// `None` if the file alone does not have the bucket's content, which is then one chunk.
    pub(crate) leaves: Option<bbolt::Leaves<'v>>,
    pub(crate) wanted: usize,
}

/// Why a chunk was not read to its end.
enum Stop<E> {
    Read(bbolt::Error),
    Visit(E),
}

impl<E> From<bbolt::Error> for Stop<E> {
    fn from(error: bbolt::Error) -> Self {
        Self::Read(error)
    }
}

impl<'v> Chunks<'v> {
    /// Returns the number of chunks, which is at least 1.
    pub fn count(&self) -> usize {
        let leaves = self.leaves.as_ref().map_or(1, bbolt::Leaves::count);
        self.wanted.clamp(1, leaves)
    }

    /// Calls `visit` for each pair of a chunk, in no particular order, until it fails.
    pub fn try_for_each<E: From<Error>>(
        &self,
        number: usize,
        mut visit: impl FnMut(&'v [u8], &'v [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(leaves) = &self.leaves else {
            let mut result = Ok(());
            self.view
                .for_each(self.bucket, b"", None, &mut |key, value| {
                    result = visit(key, value);
                    match result {
                        Ok(()) => ControlFlow::Continue(()),
                        Err(_) => ControlFlow::Break(()),
                    }
                })?;
            return result;
        };
        let start = |number| number * leaves.count() / self.count();
        // As in every scan, nested buckets are skipped.
        let result = leaves.try_for_each(start(number)..start(number + 1), |(key, value)| {
            value.map_or(Ok(()), |value| visit(key, value).map_err(Stop::Visit))
        });
        result.map_err(|stop| match stop {
            Stop::Read(error) => Error::from(error).into(),
            Stop::Visit(error) => error,
        })
    }
}

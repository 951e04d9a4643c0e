//! The cut: the revision at which each member is read.
//!
//! Members that have applied the same log normally have the same revision. After a restore from
//! different snapshots, their revisions are *offset*: one number then means different moments, so each
//! member is read at its own.

use std::time::{Duration, Instant};

use api::etcdserverpb::RangeRequest;
use cli::Failure;
use futures_util::future::try_join_all;

use super::members::{Member, Position};

/// How long to look for a moment without writes, and to wait for a member that lags.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// Where the members are read.
#[derive(Default)]
pub(super) struct Cut {
    /// The revision of each member.
    pub revisions: Vec<i64>,
    pub is_offset: bool,
    /// The members that lack the latest changes, which are therefore not compared.
    pub behind: Vec<usize>,
}

impl Cut {
    /// Returns the revision of `range`, or else the latest moment that all members have reached.
    pub async fn choose(members: &mut [Member], range: &RangeRequest) -> Result<Self, Failure> {
        if range.revision != 0 {
            return Ok(Self {
                revisions: vec![range.revision; members.len()],
                ..Self::default()
            });
        }
        let mut earlier = positions(members, range).await?;
        let deadline = Instant::now() + SEARCH_TIME;
        let mut is_offset = false;
        loop {
            let later = positions(members, range).await?;
            let highest = earlier.iter().map(|it| it.revision).max().unwrap_or(0);
            // A linearizable read shows every change that another member had applied before it.
            is_offset |= later
                .iter()
                .any(|it| it.is_current && it.revision < highest);
            let cut = Self::at(&later, highest, is_offset);
            // Under writes, a small offset shows only if two rounds see the same moment.
            if later == earlier && cut.behind.is_empty() || Instant::now() >= deadline {
                return Ok(cut);
            }
            earlier = later;
        }
    }

    /// Returns the cut for members at `positions`, after one of them has reached `highest`.
    fn at(positions: &[Position], highest: i64, is_offset: bool) -> Self {
        let mut revisions: Vec<i64> = positions.iter().map(|it| it.revision).collect();
        if !is_offset {
            let common = revisions.iter().copied().fold(highest, i64::min);
            revisions.fill(common);
        }
        let lags = |&at: &usize| !positions[at].is_current && positions[at].revision < highest;
        Self {
            revisions,
            is_offset,
            behind: (0..positions.len()).filter(lags).collect(),
        }
    }
}

async fn positions(members: &mut [Member], range: &RangeRequest) -> Result<Vec<Position>, Failure> {
    try_join_all(members.iter_mut().map(|member| member.position(range))).await
}

//! Peer URL selection.

use primitives::Mutex;

use crate::PeerUrl;

/// The URLs of one member. The current URL is used until it fails.
#[derive(Debug)]
pub struct Picker {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    urls: Vec<PeerUrl>,
    picked: usize,
}

impl Picker {
    /// Creates a picker over `urls` in lexicographic order. Invalid URLs are logged and skipped.
    pub fn new(urls: &[String]) -> Self {
        Self {
            state: Mutex::new(State {
                urls: parse(urls),
                picked: 0,
            }),
        }
    }

    /// Replaces the URLs and restarts from the first.
    pub fn update(&self, urls: &[String]) {
        let mut state = self.state.lock();
        state.urls = parse(urls);
        state.picked = 0;
    }

    /// Returns the current URL.
    pub fn pick(&self) -> Option<PeerUrl> {
        let state = self.state.lock();
        state.urls.get(state.picked).cloned()
    }

    /// Returns the number of distinct URLs.
    pub fn count(&self) -> usize {
        self.state.lock().urls.chunk_by(PeerUrl::eq).count()
    }

    /// Advances to the next URL, unless another caller has already moved on from `url`.
    pub fn unreachable(&self, url: &PeerUrl) {
        let mut state = self.state.lock();
        if state.urls.get(state.picked) == Some(url) {
            state.picked = (state.picked + 1) % state.urls.len();
        }
    }
}

fn parse(urls: &[String]) -> Vec<PeerUrl> {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    let parsed = |url: &String| match PeerUrl::parse(url) {
        Ok(url) => Some(url),
        Err(error) => {
            tracing::error!(url, error, "a peer URL cannot be used");
            None
        }
    };
    urls.iter().filter_map(parsed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_once_per_failed_url() {
        let urls = [
            "http://b:1".to_owned(),
            "http://a:1".to_owned(),
            "nonsense".to_owned(),
        ];
        let picker = Picker::new(&urls);
        let a = picker.pick().unwrap();
        assert_eq!(a.as_str(), "http://a:1");
        picker.unreachable(&a);
        let b = picker.pick().unwrap();
        assert_eq!(b.as_str(), "http://b:1");
        // A second failure report for the same URL must not rotate back to it.
        picker.unreachable(&a);
        assert_eq!(picker.pick(), Some(b.clone()));
        picker.unreachable(&b);
        assert_eq!(picker.pick(), Some(a));
        picker.update(&[]);
        assert_eq!(picker.pick(), None);
        picker.unreachable(&b);
    }
}

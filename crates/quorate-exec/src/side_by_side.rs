//! Limits the number of hosts that are processed in parallel. Each host has its own `ssh` process. All connections share the operator's uplink.
//! `ssh/login.rs` in `quorate-providers` has a lower limit for logins.

use futures_util::{StreamExt as _, future::join_all, stream};

/// Maximum number of hosts that are connected to, observed or acted on in parallel.
pub const HOSTS_AT_ONCE: usize = 16;

/// Runs all futures, at most [`HOSTS_AT_ONCE`] in parallel. They start in the given order, and the results have the same order.
pub async fn side_by_side<T>(work: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let work: Vec<_> = work.into_iter().collect();
    if work.len() <= HOSTS_AT_ONCE {
        return join_all(work).await;
    }
    let numbered = work
        .into_iter()
        .enumerate()
        .map(|(number, one)| async move { (number, one.await) });
    let mut results: Vec<(usize, T)> = stream::iter(numbered)
        .buffer_unordered(HOSTS_AT_ONCE)
        .collect()
        .await;
    results.sort_unstable_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_one_holds_up_none_but_its_own_place() {
        let (now, most) = (Cell::new(0), Cell::new(0));
        let begun = tokio::time::Instant::now();
        let results = side_by_side((0..100u64).map(|number| {
            let (now, most) = (&now, &most);
            async move {
                now.set(now.get() + 1);
                most.set(most.get().max(now.get()));
                let seconds = if number == 0 { 10 } else { 1 };
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                now.set(now.get() - 1);
                number
            }
        }))
        .await;
        assert_eq!(results, (0..100).collect::<Vec<_>>());
        assert_eq!(most.get(), HOSTS_AT_ONCE);
        assert_eq!(begun.elapsed().as_secs(), 10);
    }
}

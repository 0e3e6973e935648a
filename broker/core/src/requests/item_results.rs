//! Requests with several items that succeed or fail independently: unauthorised items are rejected here, and
//! the rest is forwarded.

/// Removes the items for which `refuse` returns a result. Returns that result for each item, in order; `None`
/// for those that remain.
pub fn remove_refused<T, R>(items: &mut Vec<T>, refuse: impl Fn(&T) -> Option<R>) -> Vec<Option<R>> {
    let mut refused = Vec::with_capacity(items.len());
    items.retain(|item| {
        refused.push(refuse(item));
        refused.last().is_some_and(Option::is_none)
    });
    refused
}

/// Merges the results of [`remove_refused`] with those of the remaining items, in request order.
pub fn merge_in_order<R>(refused: Vec<Option<R>>, rest: Vec<R>) -> Vec<R> {
    let mut rest = rest.into_iter();
    refused.into_iter().filter_map(|refused| refused.or_else(|| rest.next())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_gets_its_own_result() {
        let mut items = vec![1, -2, 3, -4, -5];
        let refused = remove_refused(&mut items, |item| (*item < 0).then(|| format!("no {item}")));
        assert_eq!(items, [1, 3]);
        let done = items.iter().map(|item| format!("did {item}")).collect();
        assert_eq!(merge_in_order(refused, done), ["did 1", "no -2", "did 3", "no -4", "no -5"]);
    }
}

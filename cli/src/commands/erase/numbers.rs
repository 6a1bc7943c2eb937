//! Reads the values of `--event`. A comma separates numbers, but many programs also write it between thousands.

use strandline_core::Seq;

/// One value of the flag.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) numbers: Vec<Seq>,
}

impl Listed {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parts = Vec::from_iter(text.split(',').map(str::trim));
        let numbers: Result<Vec<_>, _> = parts.iter().map(|part| part.parse().map(Seq::new)).collect();
        let numbers = numbers.map_err(|_| "write whole numbers such as 1005, or a list such as 7,9")?;

        let is_padded = |part: &&str| part.len() == 3 && part.starts_with('0');
        if !parts[0].starts_with('0') && parts.iter().any(is_padded) {
            return Err(
                "it looks like a number with a thousands separator; write 1005 instead of 1,005".into()
            );
        }
        if let Some(grouped) = grouped_part(text, numbers.is_sorted()) {
            let joined = grouped.replace(',', "");
            let separate = grouped.replace(',', " --event ");
            return Err(format!(
                "{grouped} is ambiguous; write `--event {joined}` for one event, or `--event {separate}`"
            ));
        }
        Ok(Self { numbers })
    }
}

/// Returns a part of a list, such as `1,105`, that could also be one number. The length of the journal does not
/// decide that, because a script may repeat an erasure in a shorter copy.
fn grouped_part(list: &str, is_sorted: bool) -> Option<String> {
    for word in list.split_whitespace().map(|word| word.trim_matches(',')) {
        if is_grouped(word) {
            return Some(word.into());
        }
        // Several such numbers in one list, as in `1,105,1,106`, make it go back and forth.
        if !is_sorted {
            let parts = Vec::from_iter(word.split(','));
            let mut pairs = parts.windows(2).map(|pair| pair.join(","));
            if let Some(pair) = pairs.find(|pair| is_grouped(pair)) {
                return Some(pair);
            }
        }
    }
    None
}

fn is_grouped(word: &str) -> bool {
    let Some((first, rest)) = word.split_once(',') else { return false };
    let is_number = word.replace(',', "").parse::<u64>().is_ok();
    is_number && first.len() <= 3 && !first.starts_with('0') && rest.split(',').all(|group| group.len() == 3)
}

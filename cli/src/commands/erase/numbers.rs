//! Reads the values of `--event`. A comma separates numbers, but many programs also write it between thousands.

use strandline_core::Seq;

/// One value of the flag.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) numbers: Vec<Seq>,
    /// The parts such as `1,105`, which could also be one number.
    doubtful: Vec<Doubtful>,
}

#[derive(Clone, Debug)]
struct Doubtful {
    text: String,
    joined: u64,
}

impl Listed {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut numbers = Vec::new();
        for part in text.split(',').map(str::trim) {
            let number =
                part.parse().map_err(|_| "write whole numbers such as 1005, or a list such as 7,9")?;
            numbers.push(Seq::new(number));
        }

        let parts = Vec::from_iter(text.split(',').map(str::trim));
        let is_padded = |part: &&str| part.len() == 3 && part.starts_with('0');
        if !parts[0].starts_with('0') && parts.iter().any(is_padded) {
            return Err(
                "it looks like a number with a thousands separator; write 1005 instead of 1,005".into()
            );
        }
        let words = text.split_whitespace().map(|word| word.trim_matches(','));
        let mut doubtful = Vec::from_iter(words.clone().filter_map(Doubtful::of));
        // Several such numbers in one list, as in `1,105,1,106`, make it go back and forth.
        if !numbers.is_sorted() {
            for word in words {
                let parts = Vec::from_iter(word.split(','));
                doubtful.extend(parts.windows(2).filter_map(|pair| Doubtful::of(&pair.join(","))));
            }
        }
        Ok(Self { numbers, doubtful })
    }

    /// Refuses a list that could also be the number of an event before `end`.
    pub(crate) fn check(&self, end: Seq) -> Result<(), String> {
        let Some(Doubtful { text, joined }) = self.doubtful.iter().find(|part| part.joined < end.get())
        else {
            return Ok(());
        };
        let separate = text.replace(',', " --event ");
        Err(format!(
            "`--event {text}` is ambiguous; write `--event {joined}` for one event, or `--event {separate}`"
        ))
    }
}

impl Doubtful {
    fn of(word: &str) -> Option<Self> {
        let (first, rest) = word.split_once(',')?;
        let is_grouped =
            first.len() <= 3 && !first.starts_with('0') && rest.split(',').all(|group| group.len() == 3);
        let joined = word.replace(',', "").parse().ok()?;
        is_grouped.then(|| Self { text: word.into(), joined })
    }
}

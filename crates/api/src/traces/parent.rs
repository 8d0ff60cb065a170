//! The `traceparent` header (W3C Trace Context, section 3.2).

use http::HeaderMap;

/// The span of a client in which it makes a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    /// Its trace.
    pub trace: u128,
    /// Its id.
    pub span: u64,
    /// Whether the client traces it.
    pub sampled: bool,
}

impl Parent {
    /// What the headers of a call say. As the standard wants it, one that cannot be read counts as none.
    pub fn of(headers: &HeaderMap) -> Option<Parent> {
        let mut values = headers.get_all("traceparent").iter();
        let value = values.next().filter(|_| values.next().is_none())?;
        Parent::parse(value.to_str().ok()?)
    }

    fn parse(text: &str) -> Option<Parent> {
        let mut parts = text.split('-');
        let version = hexadecimal(parts.next()?, 2)?;
        let trace = hexadecimal(parts.next()?, 32)?;
        let span = hexadecimal(parts.next()?, 16)?;
        let flags = hexadecimal(parts.next()?, 2)?;
        // Later versions may add parts; 255 is none.
        let known = (version == 0 && parts.next().is_none()) || (1..255).contains(&version);
        let valid = known && trace != 0 && span != 0;
        let span = u64::try_from(span).ok()?;
        valid.then_some(Parent { trace, span, sampled: flags & 1 == 1 })
    }
}

/// A number of so many hexadecimal digits, which are small letters.
fn hexadecimal(text: &str, digits: usize) -> Option<u128> {
    let good = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let fits = text.len() == digits && text.bytes().all(good);
    fits.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIVEN: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn the_example_of_the_standard_is_read() {
        let trace = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;
        let parent = Parent { trace, span: 0xb7ad_6b71_6920_3331, sampled: true };
        assert_eq!(Parent::parse(GIVEN), Some(parent));
        let silent = GIVEN.replace("-01", "-00");
        assert_eq!(Parent::parse(&silent), Some(Parent { sampled: false, ..parent }));
        let later = GIVEN.replace("00-0af", "01-0af") + "-more";
        assert_eq!(Parent::parse(&later), Some(parent));
    }

    #[test]
    fn what_breaks_the_standard_counts_as_none() {
        for wrong in [
            String::new(),
            GIVEN.to_uppercase(),
            GIVEN.replace("00-0af", "ff-0af"),
            format!("{GIVEN}-more"),
            GIVEN.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
            GIVEN.replace("b7ad6b7169203331", &"0".repeat(16)),
            GIVEN.replace("b7ad6b7169203331", "+7ad6b7169203331"),
            GIVEN.replace("-01", "-1"),
            GIVEN.replace("-01", ""),
        ] {
            assert_eq!(Parent::parse(&wrong), None, "{wrong}");
        }
        let mut headers = HeaderMap::new();
        headers.append("traceparent", GIVEN.parse().unwrap());
        assert!(Parent::of(&headers).is_some());
        headers.append("traceparent", GIVEN.parse().unwrap());
        assert_eq!(Parent::of(&headers), None, "two of them");
    }
}

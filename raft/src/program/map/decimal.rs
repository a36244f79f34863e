//! The arithmetic of `INCRBYFLOAT`.
//!
//! Redis adds in extended precision and prints 17 decimal places. Fixed-point numbers with as many places give the same
//! text for ordinary values, and the same on every platform.

const PLACES: usize = 17;
const ONE: u128 = 10_u128.pow(PLACES as u32);

/// Returns the sum of two numbers as text. Returns `None` if an operand is not a number, or if an operand or the sum
/// exceeds about 10²¹.
pub(super) fn add(left: &[u8], right: &[u8]) -> Option<String> {
    let sum = parse(left)?.checked_add(parse(right)?)?;
    let (whole, fraction) = (sum.unsigned_abs() / ONE, sum.unsigned_abs() % ONE);
    let mut text = format!("{}{whole}", if sum < 0 { "-" } else { "" });
    if fraction > 0 {
        text += format!(".{fraction:0PLACES$}").trim_end_matches('0');
    }
    Some(text)
}

/// Parses a number into units of the last decimal place, rounding half away from zero.
fn parse(word: &[u8]) -> Option<i128> {
    let number = resp::float(word).filter(|number| number.is_finite())?;
    let (text, expanded) = (std::str::from_utf8(word).ok()?, number.to_string());
    let text = if text.contains(['e', 'E']) { &expanded } else { text };
    let unsigned = text.trim_start_matches(['+', '-']);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let units: i128 = format!("{whole}{fraction:0<PLACES$.PLACES$}").parse().ok()?;
    let rounds_up = fraction.as_bytes().get(PLACES).is_some_and(|&digit| digit >= b'5');
    let units = units.checked_add(rounds_up.into())?;
    Some(if text.starts_with('-') { -units } else { units })
}

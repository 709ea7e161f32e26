//! Numbers as Go writes them.

/// As Go's `%g`: the shortest digits that read back the same; with an
/// exponent below 1e-4 and from `limit` digits on.
fn general(value: f64, limit: i32) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    if value == 0.0 {
        return if value.is_sign_negative() { "-0" } else { "0" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let power: i32 = exponent.parse().unwrap_or(0);
    if (-4..limit).contains(&power) {
        return format!("{value}");
    }
    format!("{mantissa}e{}{:02}", if power < 0 { '-' } else { '+' }, power.abs())
}

/// As `string(double)` gives it.
pub(crate) fn format_double(value: f64) -> String {
    general(value, 6)
}

/// What no digits can say.
fn without_digits(value: f64) -> Option<&'static str> {
    if value.is_nan() {
        Some("NaN")
    } else if value.is_infinite() {
        Some(if value > 0.0 { "∞" } else { "-∞" })
    } else {
        None
    }
}

/// As Go's `%f` prints it in English: with commas between the thousands.
pub(crate) fn format_fixed(value: f64, precision: usize) -> String {
    if let Some(text) = without_digits(value) {
        return text.to_owned();
    }
    let text = format!("{:.precision$}", value.abs());
    let length = text.find('.').unwrap_or(text.len());
    let mut out = String::from(if value.is_sign_negative() { "-" } else { "" });
    for (index, digit) in text.char_indices() {
        if index > 0 && index < length && (length - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// As Go's `%e` prints it in English: `1.500000×10⁰³`.
pub(crate) fn format_scientific(value: f64) -> String {
    const RAISED: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    if let Some(text) = without_digits(value) {
        return text.to_owned();
    }
    let text = format!("{value:.6e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let power: i32 = exponent.parse().unwrap_or(0);
    let mut out = format!("{mantissa}×10{}", if power < 0 { "⁻" } else { "" });
    out.extend(format!("{:02}", power.abs()).bytes().map(|digit| RAISED[usize::from(digit - b'0')]));
    out
}

//! Sizes for people.

/// Bytes for people: `9 B`, `2.1 GB`, `33 kB`; a kilobyte is 1000 bytes.
pub fn human_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let exponent = (bytes.ilog10() / 3) as usize;
    let unit = 1000_f64.powi(exponent as i32);
    let value = (bytes as f64 / unit * 10.0 + 0.5).floor() / 10.0;
    let digits = usize::from(value < 10.0);
    format!("{value:.digits$} {}", UNITS[exponent])
}

#[cfg(test)]
mod tests {
    use super::human_size;

    #[test]
    fn sizes() {
        for (bytes, want) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (20480, "20 kB"),
            (2147483648, "2.1 GB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(human_size(bytes), want);
        }
    }
}

//! Formats sizes for health warnings and for the command line's tables.

/// A size in binary units and without a space, so that it stays one column of a table.
pub fn size_text(bytes: u64) -> String {
    let mut size = bytes as f64;
    let mut unit = None;
    for larger in ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"] {
        if size < 1024.0 {
            break;
        }
        size /= 1024.0;
        unit = Some(larger);
    }
    unit.map_or_else(|| format!("{bytes}B"), |unit| format!("{size:.2}{unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_the_largest_unit_that_fits() {
        assert_eq!(size_text(0), "0B");
        assert_eq!(size_text(1023), "1023B");
        assert_eq!(size_text(1024), "1.00KiB");
        assert_eq!(size_text(3 << 29), "1.50GiB");
        assert_eq!(size_text(u64::MAX), "16.00EiB");
    }
}

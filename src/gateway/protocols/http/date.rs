//! The `Date` header, which caches and proxies expect in every response.

/// The header at this Unix time in microseconds, with its line end.
#[derive(Clone, Copy, Debug)]
pub(in crate::protocols) struct DateHeader(pub(in crate::protocols) u64);

impl DateHeader {
    /// Adds the header to the bytes of a response.
    pub(in crate::protocols) fn add_to(self, mut response: String) -> String {
        let after_status = response.find('\n').map_or(0, |end| end + 1);
        response.insert_str(after_status, &String::from_utf8_lossy(&self.bytes()));
        response
    }

    /// Formats the header line. It fills in a template, which takes a tenth of the instructions of `format!`.
    pub(super) fn bytes(self) -> [u8; 37] {
        // The weekdays begin with that of 1970-01-01.
        const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
        const MONTHS: [&str; 12] = ["Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Jan", "Feb"];

        let days = self.0 / 86_400_000_000;
        let second = self.0 / 1_000_000 % 86_400;

        // Years begin in March here, so that a leap day comes last. The calendar repeats after an era of 400 years, or
        // 146,097 days. The first era begins on 0000-03-01, which is 719,468 days before 1970-01-01.
        let era = (days + 719_468) / 146_097;
        let day_of_era = (days + 719_468) % 146_097;
        let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * month + 2) / 5 + 1;
        let year = 400 * era + year_of_era + u64::from(month >= 10);

        let digits = |number: u64| [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8];
        let mut text = *b"Date: Www, DD Mmm YYYY hh:mm:ss GMT\r\n";
        text[6..9].copy_from_slice(WEEKDAYS[(days % 7) as usize].as_bytes());
        text[11..13].copy_from_slice(&digits(day));
        text[14..17].copy_from_slice(MONTHS[month as usize].as_bytes());
        text[18..20].copy_from_slice(&digits(year / 100));
        text[20..22].copy_from_slice(&digits(year));
        text[23..25].copy_from_slice(&digits(second / 3600));
        text[26..28].copy_from_slice(&digits(second / 60 % 60));
        text[29..31].copy_from_slice(&digits(second % 60));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_has_the_fixed_form_of_http() {
        for (seconds, date) in [
            (0, "Thu, 01 Jan 1970 00:00:00"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37"),
            (951_868_799, "Tue, 29 Feb 2000 23:59:59"),
            (4_107_542_400, "Mon, 01 Mar 2100 00:00:00"),
        ] {
            assert_eq!(DateHeader(seconds * 1_000_000).bytes(), format!("Date: {date} GMT\r\n").as_bytes());
        }
    }
}

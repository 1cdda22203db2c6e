// Package quantity formats counts and sizes for messages.
//
//	fmt.Println(quantity.Of(1, "file"), quantity.Bytes(17)) // 1 file 17 bytes
package quantity

import "fmt"

// Of returns a number with its noun, which must have a regular plural.
func Of[N ~int | ~int64 | ~uint32 | ~uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Bytes returns a size in the largest unit that it reaches, such as "17 bytes" or "1.5 MiB".
func Bytes(n int64) string {
	text, size := Of(n, "byte"), float64(n)
	for _, unit := range []string{"KiB", "MiB", "GiB", "TiB"} {
		size /= 1024
		if size >= 1 {
			text = fmt.Sprintf("%.1f %s", size, unit)
		}
	}
	return text
}

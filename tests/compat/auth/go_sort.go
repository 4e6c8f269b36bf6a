// Sorts each line of numbers on standard input with sort.Sort, and prints their original positions in sorted order.
package main

import (
	"bufio"
	"os"
	"sort"
	"strconv"
	"strings"
)

type item struct{ value, position int }

type byValue []item

func (s byValue) Len() int           { return len(s) }
func (s byValue) Less(i, j int) bool { return s[i].value < s[j].value }
func (s byValue) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }

func main() {
	lines, out := bufio.NewScanner(os.Stdin), bufio.NewWriter(os.Stdout)
	defer out.Flush()
	for lines.Scan() {
		var items byValue
		for position, text := range strings.Fields(lines.Text()) {
			value, err := strconv.Atoi(text)
			if err != nil {
				panic(err)
			}
			items = append(items, item{value, position})
		}
		sort.Sort(items)
		for _, each := range items {
			out.WriteString(strconv.Itoa(each.position) + " ")
		}
		out.WriteString("\n")
	}
}

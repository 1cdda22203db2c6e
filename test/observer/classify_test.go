package observer

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
)

// stats accumulates a mean and a standard deviation.
type stats struct{ n, sum, sumSquares float64 }

func (v *stats) add(x float64) {
	v.n++
	v.sum += x
	v.sumSquares += x * x
}

func (v *stats) mean() float64 { return v.sum / v.n }

func (v *stats) deviation() float64 {
	return math.Sqrt(max(0, v.sumSquares/v.n-v.mean()*v.mean()))
}

// A sampleGroup holds the samples of several sites that run on the same kind of router, indexed by
// site.
type sampleGroup [][]sample

func (g sampleGroup) featureNames() []string {
	all := sample{}
	for _, s := range slices.Concat(g...) {
		maps.Copy(all, s)
	}
	return slices.Sorted(maps.Keys(all))
}

func (g sampleGroup) featureStats(feature string) *stats {
	var v stats
	for _, s := range slices.Concat(g...) {
		v.add(s[feature])
	}
	return &v
}

const (
	// Scores are cross-validated in folds parts, and averaged over repeats random partitions.
	folds, repeats = 6, 8
	resamples      = 2000
)

// A score is the fraction of samples that are classified correctly if both groups are equally
// likely, with its 95 % interval. Random guessing scores 0.5.
type score struct{ accuracy, low, high float64 }

func (s score) String() string { return fmt.Sprintf("%.2f (%.2f-%.2f)", s.accuracy, s.low, s.high) }

// classify scores learnDiscriminant on two groups. No site is classified by a classifier that was
// trained on it, and the interval resamples whole sites. The result depends only on the arguments.
func classify(a, b sampleGroup, sees observer) score {
	features := slices.DeleteFunc(slices.Concat(a, b).featureNames(), func(name string) bool { return !sees(name) })
	rng, groups := rand.New(rand.NewPCG(1, 1)), [2]sampleGroup{a, b}
	correct := [2][]float64{make([]float64, len(a)), make([]float64, len(b))} // by site
	for range repeats {
		partition := [2][]int{rng.Perm(len(a)), rng.Perm(len(b))}
		for fold := range folds {
			var training [2][]sample
			for side, g := range groups {
				for i, site := range g {
					if partition[side][i]%folds != fold {
						training[side] = append(training[side], site...)
					}
				}
			}
			isB := learnDiscriminant(training[0], training[1], features)
			for side, g := range groups {
				for i, site := range g {
					for _, s := range site {
						if partition[side][i]%folds == fold && isB(s) == (side == 1) {
							correct[side][i] += 1 / float64(repeats*len(site))
						}
					}
				}
			}
		}
	}
	balanced := func(pick func(i, n int) int) (accuracy float64) {
		for _, sites := range correct {
			for i := range sites {
				accuracy += sites[pick(i, len(sites))] / float64(2*len(sites))
			}
		}
		return min(accuracy, 1) // rounding errors can exceed it
	}
	resampled := make([]float64, resamples)
	for i := range resampled {
		resampled[i] = balanced(func(_, n int) int { return rng.IntN(n) })
	}
	slices.Sort(resampled)
	return score{balanced(func(i, _ int) int { return i }), resampled[resamples/40], resampled[resamples-1-resamples/40]}
}

// largestDifference returns the feature of a whose means differ most between two groups with one
// sample for each site, and that difference in standard errors. Among 50 features, chance alone
// gives about 2.5.
func largestDifference(a, b sampleGroup) (feature string, distance float64) {
	for _, name := range a.featureNames() {
		x, y := a.featureStats(name), b.featureStats(name)
		standardError := math.Hypot(x.deviation()/math.Sqrt(x.n-1), y.deviation()/math.Sqrt(y.n-1))
		if d := math.Abs(x.mean()-y.mean()) / max(standardError, 1e-6); d > distance {
			feature, distance = name, d
		}
	}
	return feature, distance
}

// learnDiscriminant trains a classifier with Fisher's linear discriminant.
func learnDiscriminant(a, b []sample, features []string) func(sample) bool {
	size := len(features)
	scale, meanA, meanB := make([]float64, size), make([]float64, size), make([]float64, size)
	// Solve covariance * weights = meanB - meanA. The ridge term keeps the solution stable when
	// there are few samples.
	const ridge = 0.3
	rows := make([][]float64, size)
	for i, feature := range features {
		if deviation := (sampleGroup{a, b}).featureStats(feature).deviation(); deviation > 1e-6 {
			scale[i] = 1 / deviation
		}
		meanA[i], meanB[i] = sampleGroup{a}.featureStats(feature).mean(), sampleGroup{b}.featureStats(feature).mean()
		rows[i] = make([]float64, size+1)
		rows[i][i], rows[i][size] = ridge, (meanB[i]-meanA[i])*scale[i]
	}
	v := make([]float64, size)
	accumulate := func(samples []sample, mean []float64) {
		for _, s := range samples {
			for i, feature := range features {
				v[i] = (s[feature] - mean[i]) * scale[i]
			}
			for i, x := range v {
				x /= float64(len(a) + len(b))
				for j, y := range v {
					rows[i][j] += x * y
				}
			}
		}
	}
	accumulate(a, meanA)
	accumulate(b, meanB)
	for i := range rows {
		for j := range rows {
			if factor := rows[j][i] / rows[i][i]; j != i {
				for k := i; k <= size; k++ {
					rows[j][k] -= factor * rows[i][k]
				}
			}
		}
	}
	return func(s sample) bool {
		sum := 0.
		for i, feature := range features {
			sum += rows[i][size] / rows[i][i] * (s[feature] - (meanA[i]+meanB[i])/2) * scale[i]
		}
		return sum > 0
	}
}

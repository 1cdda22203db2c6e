package observer

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// stats accumulates a mean and a standard deviation.
type stats struct{ n, sum, squares float64 }

func (v *stats) add(x float64) {
	v.n++
	v.sum += x
	v.squares += x * x
}

func (v *stats) mean() float64 { return v.sum / v.n }

func (v *stats) deviation() float64 {
	return math.Sqrt(max(0, v.squares/v.n-v.mean()*v.mean()))
}

// A group holds the samples of each site of one kind.
type group [][]sample

func (g group) features() []string {
	all := sample{}
	for _, s := range slices.Concat(g...) {
		maps.Copy(all, s)
	}
	return slices.Sorted(maps.Keys(all))
}

func (g group) values(feature string) *stats {
	var v stats
	for _, s := range slices.Concat(g...) {
		v.add(s[feature])
	}
	return &v
}

// split separates every folds-th site, starting at fold, from the rest.
func (g group) split(fold, folds int) (heldOut, training []sample) {
	for i, site := range g {
		if i%folds == fold {
			heldOut = append(heldOut, site...)
		} else {
			training = append(training, site...)
		}
	}
	return heldOut, training
}

// A learner returns a rule that reports whether a sample is of kind b rather than a.
type learner func(a, b []sample, features []string) func(sample) bool

// accuracy returns how often a learner is right if both kinds are equally likely; 0.5 is chance.
// The result is cross-validated: no site is classified by a rule that was trained on it.
func accuracy(a, b group, learn learner, features ...string) float64 {
	right, folds := tally{}, min(len(b), 4)
	for fold := range folds {
		testA, trainA := a.split(fold, folds)
		testB, trainB := b.split(fold, folds)
		isB := learn(trainA, trainB, features)
		for _, s := range testA {
			right.share("a", !isB(s))
		}
		for _, s := range testB {
			right.share("b", isB(s))
		}
	}
	return (right["a"].mean() + right["b"].mean()) / 2
}

// bestAccuracy returns the accuracy of the better learner.
func bestAccuracy(a, b group) float64 {
	features := a.features()
	return max(accuracy(a, b, threshold, features...), accuracy(a, b, discriminant, features...))
}

// threshold finds the single feature and threshold that best separate the two kinds. Ties are
// broken in favour of the widest gap.
func threshold(a, b []sample, features []string) func(sample) bool {
	type value struct {
		at     float64
		weight int
	}
	best, rule := 0., func(sample) bool { return false }
	for _, feature := range features {
		var values []value
		for _, s := range a {
			values = append(values, value{s[feature], len(b)})
		}
		for _, s := range b {
			values = append(values, value{s[feature], -len(a)})
		}
		slices.SortFunc(values, func(x, y value) int { return cmp.Compare(x.at, y.at) })
		sum, span := 0, values[len(values)-1].at-values[0].at
		for i, v := range values[:len(values)-1] {
			sum += v.weight
			gap, above := values[i+1].at-v.at, sum > 0
			if score := math.Abs(float64(sum)) + gap/span; gap > 0 && score > best {
				best, rule = score, func(s sample) bool { return s[feature] > v.at+gap/2 == above }
			}
		}
	}
	return rule
}

// discriminant is Fisher's linear discriminant.
func discriminant(a, b []sample, features []string) func(sample) bool {
	size := len(features)
	scale, meanA, meanB := make([]float64, size), make([]float64, size), make([]float64, size)
	// Solve covariance * weights = meanB - meanA. The ridge keeps that stable with few samples.
	const ridge = 0.3
	rows := make([][]float64, size)
	for i, feature := range features {
		if deviation := (group{a, b}).values(feature).deviation(); deviation > 1e-6 {
			scale[i] = 1 / deviation
		}
		meanA[i], meanB[i] = group{a}.values(feature).mean(), group{b}.values(feature).mean()
		rows[i] = make([]float64, size+1)
		rows[i][i], rows[i][size] = ridge, (meanB[i]-meanA[i])*scale[i]
	}
	v := make([]float64, size)
	accumulate := func(samples []sample, mean []float64) {
		for _, s := range samples {
			for i, feature := range features {
				v[i] = (s[feature] - mean[i]) * scale[i]
			}
			for i := range v {
				for j := range v {
					rows[i][j] += v[i] * v[j] / float64(len(a)+len(b))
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

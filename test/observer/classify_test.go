package observer

import (
	"cmp"
	"maps"
	"math"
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

// split returns the samples of every folds-th site, starting at index fold, and the samples of the
// remaining sites.
func (g sampleGroup) split(fold, folds int) (heldOut, training []sample) {
	for i, site := range g {
		if i%folds == fold {
			heldOut = append(heldOut, site...)
		} else {
			training = append(training, site...)
		}
	}
	return heldOut, training
}

// A learner trains on two sets of samples, and returns a classifier that reports whether a sample
// belongs with b instead of a.
type learner func(a, b []sample, features []string) func(sample) bool

// accuracy returns the fraction of samples that a learner classifies correctly if both groups are
// equally likely; random guessing scores 0.5. The result is cross-validated: no site is classified
// by a classifier that was trained on it.
func accuracy(a, b sampleGroup, learn learner, features ...string) float64 {
	correct, folds := featureAccumulator{}, min(len(b), 4)
	for fold := range folds {
		testA, trainA := a.split(fold, folds)
		testB, trainB := b.split(fold, folds)
		isB := learn(trainA, trainB, features)
		for _, s := range testA {
			correct.addBool("a", !isB(s))
		}
		for _, s := range testB {
			correct.addBool("b", isB(s))
		}
	}
	return (correct["a"].mean() + correct["b"].mean()) / 2
}

// bestAccuracy returns the higher of the accuracies of learnThreshold and learnDiscriminant.
func bestAccuracy(a, b sampleGroup) float64 {
	features := a.featureNames()
	return max(accuracy(a, b, learnThreshold, features...), accuracy(a, b, learnDiscriminant, features...))
}

// learnThreshold finds the single feature and threshold that best separate a from b. Ties are
// broken in favour of the widest gap.
func learnThreshold(a, b []sample, features []string) func(sample) bool {
	type value struct {
		x      float64
		weight int
	}
	bestScore, classifier := 0., func(sample) bool { return false }
	for _, feature := range features {
		var values []value
		for _, s := range a {
			values = append(values, value{s[feature], len(b)})
		}
		for _, s := range b {
			values = append(values, value{s[feature], -len(a)})
		}
		slices.SortFunc(values, func(x, y value) int { return cmp.Compare(x.x, y.x) })
		sum, span := 0, values[len(values)-1].x-values[0].x
		for i, v := range values[:len(values)-1] {
			sum += v.weight
			gap, above := values[i+1].x-v.x, sum > 0
			if score := math.Abs(float64(sum)) + gap/span; gap > 0 && score > bestScore {
				bestScore, classifier = score, func(s sample) bool { return s[feature] > v.x+gap/2 == above }
			}
		}
	}
	return classifier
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

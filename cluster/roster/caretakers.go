package roster

import (
	"slices"

	"github.com/onelease/onelease/cluster/nodepb"
)

// These functions read what a list without a leader says about serve-without-majority.

// ServedAlone returns the Destinations that the list's source keeps up without a majority.
func ServedAlone(list *nodepb.NodeList) []*nodepb.Destination {
	return slices.DeleteFunc(slices.Clone(list.GetDestinations()), func(d *nodepb.Destination) bool { return !isServedAlone(d) })
}

func isServedAlone(d *nodepb.Destination) bool { return d.GetCaretaker().GetSince() != 0 }

// mayBeServedElsewhere reports whether a Destination has the setting, and another machine owned it last.
func mayBeServedElsewhere(list *nodepb.NodeList, d *nodepb.Destination) bool {
	return d.GetCaretaker().GetEnabled() && d.GetOwner() != "" && d.GetOwner() != list.GetSource()
}

// MayOutlive reports whether the expiry of the last leader's LeaseSet says nothing about a Destination.
func MayOutlive(list *nodepb.NodeList, d *nodepb.Destination) bool {
	return isServedAlone(d) || mayBeServedElsewhere(list, d)
}

// NeedsMajority reports whether a Destination is down without a majority, whenever its LeaseSet expires.
func NeedsMajority(list *nodepb.NodeList, d *nodepb.Destination) bool {
	return d.GetExclusive() && !MayOutlive(list, d)
}

// HasOutlook reports whether the list says what becomes of any Destination.
func HasOutlook(list *nodepb.NodeList) bool {
	ignoresExpiry := func(d *nodepb.Destination) bool { return MayOutlive(list, d) || NeedsMajority(list, d) }
	return FirstToExpire(list) != nil || slices.ContainsFunc(list.GetDestinations(), ignoresExpiry)
}

// CaretakerNote says what the setting means for a Destination. It is empty if the Destination cannot have
// the setting, or if the list's source keeps it up.
func CaretakerNote(list *nodepb.NodeList, d *nodepb.Destination) string {
	switch c := d.GetCaretaker(); {
	case c == nil:
		return ""
	case !c.GetEnabled():
		return "with serve-without-majority, set beforehand, a site's owner keeps it up"
	case mayBeServedElsewhere(list, d):
		return d.GetOwner() + " may be serving the site alone, with serve-without-majority: see its status before you restart it"
	case !isServedAlone(d):
		return "this machine does not serve it alone: " + c.GetObstacle()
	case c.GetObstacle() != "":
		return "this machine cannot renew the LeaseSet at present: " + c.GetObstacle()
	}
	return ""
}

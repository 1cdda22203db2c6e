package backend

// TagKeyOf returns the secret with which HTTP encrypts the ETags of the Service that runs on node. It is the same on all of
// a site's machines, and after a restart. While it is nil, HTTP uses a random one.
func TagKeyOf(node Node) []byte {
	if n, ok := as[interface{ TagKey() []byte }](node); ok {
		return n.TagKey()
	}
	return nil
}

// TagKey implements the method that TagKeyOf calls.
func (n *pluginNode) TagKey() []byte { return n.duty.Load().GetTagKey() }

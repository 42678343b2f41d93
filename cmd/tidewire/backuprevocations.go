package main

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/backup"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// backupRevocations returns the revocations, if the user may see them. A node of an older version has none.
func (cn *connection) backupRevocations(ctx context.Context) (out []backup.Revocation, err error) {
	err = cn.access(ctx, "the revocations cannot be read", func(ctx context.Context, s adminv1.AccessServiceClient) error {
		got, err := s.ListRevocations(ctx, &adminv1.ListRevocationsRequest{})
		if code := status.Code(err); code == codes.PermissionDenied || code == codes.Unimplemented {
			return nil
		}
		for _, r := range got.GetRevocations() {
			out = append(out, backup.Revocation{Key: r.KeyId, Role: r.Role, Who: r.Who})
		}
		return err
	})
	return out, err
}

// addRevocations revokes the keys of a backup. If the node cannot revoke any, that is only a note.
func (cn *connection) addRevocations(ctx context.Context, all []backup.Revocation, note func(string, ...any)) error {
	for _, r := range all {
		var unable error
		what := "the streams are restored, but no access rules, because the certificate of " + prose.Printable(cmp.Or(r.Who, r.Key)) + " cannot be revoked again"
		err := cn.access(ctx, what, func(ctx context.Context, s adminv1.AccessServiceClient) error {
			_, err := s.RevokeCertificate(ctx, &adminv1.RevokeCertificateRequest{KeyId: r.Key, Role: r.Role, Who: r.Who})
			if status.Code(err) == codes.Unimplemented || status.Convert(err).Message() == admin.ErrNoCertificates.Error() {
				unable, err = err, nil
			}
			return err
		})
		if unable != nil {
			note("the revoked certificates are valid in this cluster: %s", status.Convert(unable).Message())
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

import { IconChevronLeft } from '@tabler/icons-react';
import { useMediaQuery } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import { Link, useLocation } from '@tanstack/react-router';
import { clusterQuery, pageLabel } from '~/features/clusters';
import { nouns } from './nav';
import classes from './Breadcrumbs.module.css';

interface Crumb {
  text: string;
  to: string;
}

const outsideProjects = new Map([
  ['me', 'Profile'],
  ['users', 'Users'],
  ['sso', 'Single sign-on'],
  ['cli-login', 'Command line'],
]);

/** Builds the crumbs from a path of the form `/p/PROJECT/NOUN/OBJECT/TAB`. A page outside of projects has a single crumb. */
function crumbs(pathname: string, project: string): Crumb[] {
  const [first, , noun, object, tab] = pathname.split('/').filter(Boolean).map(decodeURIComponent);
  if (first !== 'p')
    return first ? [{ text: outsideProjects.get(first) ?? first, to: pathname }] : [];
  const base = `/p/${encodeURIComponent(project)}`;
  const out: Crumb[] = [{ text: project, to: `${base}/clusters` }];
  if (!noun) return out;
  out.push({ text: nouns.find((n) => n.path === noun)?.label ?? noun, to: `${base}/${noun}` });
  if (object)
    out.push({
      text: noun === 'clusters' && object === 'new' ? 'Create cluster' : object,
      to: `${base}/${noun}/${encodeURIComponent(object)}`,
    });
  if (tab) out.push({ text: pageLabel(tab) ?? tab, to: pathname });
  return out;
}

export function Breadcrumbs({ project }: { project: string }) {
  const { pathname } = useLocation();
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  const trail = crumbs(pathname, project);
  // The path of a deleted cluster has its ID. The crumb shows the cluster's name instead.
  const idCrumb = trail.find((crumb) => crumb.text.startsWith('cl_'));
  const { data: deleted } = useQuery({
    ...clusterQuery(project, idCrumb?.text ?? ''),
    enabled: idCrumb !== undefined,
  });
  if (idCrumb && deleted) idCrumb.text = deleted.name;
  // A small screen shows only a link back to the parent. From a tab of an object, that is the list of such objects.
  const above = trail.at(trail.length > 3 ? -3 : -2);
  if (small && above?.to === pathname) return above.text;
  if (small && above) {
    return (
      <nav aria-label="Breadcrumbs">
        <Link to={above.to} className={classes.back}>
          <IconChevronLeft size={16} stroke={1.75} aria-hidden />
          {above.text}
        </Link>
      </nav>
    );
  }
  return (
    <nav aria-label="Breadcrumbs">
      <ol className={classes.list}>
        {trail.map((crumb, n) => (
          <li key={crumb.to + crumb.text} className={classes.item}>
            {n === trail.length - 1 ? (
              <span aria-current="page">{crumb.text}</span>
            ) : (
              <Link to={crumb.to} className={classes.link}>
                {crumb.text}
              </Link>
            )}
          </li>
        ))}
      </ol>
    </nav>
  );
}
